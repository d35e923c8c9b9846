//! Writes of a record that overlap with other requests.

use lock_core::{
    Name,
    backend::{Renewal, Written},
};

use super::pass_on;
use crate::{
    Test,
    case::{Failure, Outcome},
    cases::support::{MOST_POLLS, interleave, write},
    raw_client::RawClient,
};

async fn value(client: &RawClient, name: &Name) -> Result<Option<String>, Failure> {
    let record = client.answer(|| client.backend.read_record(name, "")).await?;
    Ok(record.map(|record| String::from_utf8_lossy(&record.value).into_owned()))
}

pub(super) async fn a_paused_write_replaces_no_record_of_the_next_holder(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let next = test.long_claim(&claim.name);
        let late = write(first.held(&claim).await?.token, 1, "the previous holder");
        let takeover = async {
            let newer = write(pass_on(&second, &claim, &next).await?, 1, "the next holder");
            second.write_record(&next, &newer).await
        };
        let both = interleave(first.write_record(&claim, &late), polls, takeover);
        let Some((paused, between)) = both.await else { break };
        expect_eq!(paused.and(between)?, Written::Written);
        expect_eq!(value(&second, &claim.name).await?.as_deref(), Some("the next holder"));
    }
    Ok(())
}

/// The next holder only reads, so the record's version cannot stop the late write.
pub(super) async fn a_paused_write_has_no_effect_after_the_loss_of_the_lock(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for has_record in [true, false] {
        for polls in 1..=MOST_POLLS {
            let claim = test.long_claim(&test.name());
            let token = first.held(&claim).await?.token;
            let (early, late) = (write(token, 1, "early"), write(token, 2, "late"));
            if has_record {
                first.write_record(&claim, &early).await?;
            }
            let takeover = async {
                pass_on(&second, &claim, &test.long_claim(&claim.name)).await?;
                value(&second, &claim.name).await
            };
            let both = interleave(first.write_record(&claim, &late), polls, takeover);
            let Some((paused, read_by_next_holder)) = both.await else { break };
            paused?;
            expect_eq!(value(&second, &claim.name).await?, read_by_next_holder?, "the lock had passed on");
        }
    }
    Ok(())
}

/// The paused write stands for one that has timed out, but still reaches the server.
pub(super) async fn a_paused_write_replaces_no_later_write_of_its_holder(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for has_record in [true, false] {
        for polls in 1..=MOST_POLLS {
            let claim = test.long_claim(&test.name());
            let token = first.held(&claim).await?.token;
            let (early, older, newer) =
                (write(token, 1, "early"), write(token, 2, "older"), write(token, 3, "newer"));
            if has_record {
                first.write_record(&claim, &early).await?;
            }
            let paused = first.write_record(&claim, &older);
            let both = interleave(paused, polls, second.write_record(&claim, &newer));
            let Some((paused, between)) = both.await else { break };
            expect_eq!(paused.and(between)?, Written::Written);
            expect_eq!(value(&second, &claim.name).await?.as_deref(), Some("newer"));
        }
    }
    Ok(())
}

pub(super) async fn a_paused_renewal_undoes_no_write(test: Test) -> Outcome {
    let client = test.raw_client().await?;
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let write = write(client.held(&claim).await?.token, 1, "kept");
        let both = interleave(client.renew(&claim), polls, client.write_record(&claim, &write));
        let Some((renewal, written)) = both.await else { break };
        expect_match!((renewal?, written?), (Renewal::Kept(_), Written::Written));
        expect_eq!(value(&client, &claim.name).await?.as_deref(), Some("kept"));
    }
    Ok(())
}
