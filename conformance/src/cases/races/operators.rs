//! Evictions and raised tokens that overlap with the requests of a holder.

use lock_core::backend::Renewal;

use super::{on_used_lock, pass_on};
use crate::{
    Test,
    case::Outcome,
    cases::support::{MOST_POLLS, interleave, token_in},
};

pub(super) async fn a_paused_eviction_leaves_the_next_holder_alone(test: Test) -> Outcome {
    let (operator, client) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let next = test.long_claim(&claim.name);
        client.held(&claim).await?;
        let paused = operator.evict(&claim.name, claim.owner);
        let Some((evicted, passed)) = interleave(paused, polls, pass_on(&client, &claim, &next)).await else {
            break;
        };
        evicted.and(passed)?;
        expect_match!(
            client.renew(&next).await?,
            Renewal::Kept(_),
            "after a late eviction of the previous holder"
        );
        expect_eq!(client.renew(&claim).await?, Renewal::Lost);
    }
    Ok(())
}

pub(super) async fn a_paused_renewal_undoes_no_eviction(test: Test) -> Outcome {
    let (operator, client) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        client.held(&claim).await?;
        let eviction = operator.evict(&claim.name, claim.owner);
        let Some((renewal, evicted)) = interleave(client.renew(&claim), polls, eviction).await else { break };
        expect_match!((renewal?, evicted?), (Renewal::Kept(_) | Renewal::Evicted, true));
        expect_eq!(client.renew(&claim).await?, Renewal::Evicted);
    }
    Ok(())
}

pub(super) async fn a_paused_raise_of_the_tokens_leaves_a_new_holder_alone(test: Test) -> Outcome {
    let (operator, client) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = on_used_lock(&test, &client).await?;
        let paused = operator.raise_token(&claim.name, token_in(test.long())?);
        let Some((raised, grant)) = interleave(paused, polls, client.held_eventually(&claim)).await else {
            break;
        };
        let token = raised.and(grant)?.token;
        operator.busy(&test.long_claim(&claim.name)).await?;
        expect_eq!(client.held(&claim).await?.token, token);
        expect_above!(pass_on(&client, &claim, &test.long_claim(&claim.name)).await?, token);
    }
    Ok(())
}
