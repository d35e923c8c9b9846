//! Claims that ask for a busy or shared lock while another request changes it.

use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::backend::{Attempt, Claim, Shares};
use tokio::time::{sleep, timeout};

use crate::{
    Test,
    case::Outcome,
    cases::support::{MOST_POLLS, interleave, writer_and_reader},
    poll_times::poll_times,
    raw_client::RawClient,
};

pub(super) async fn two_tries_do_not_both_get_the_last_permit(test: Test) -> Outcome {
    let permit = Shares::permit_of(2).ok_or("a semaphore can have two permits")?;
    at_most_one_wins(&test, Some(permit), [permit; 2]).await
}

pub(super) async fn a_reader_and_a_writer_that_ask_together_do_not_both_win(test: Test) -> Outcome {
    at_most_one_wins(&test, None, [Shares::ONE, Shares::ALL]).await?;
    at_most_one_wins(&test, None, [Shares::ALL, Shares::ONE]).await
}

/// Lets two claims try a lock of which some shares are `taken`, and which has room for only one of them.
///
/// The rounds after the last possible pause send both requests at once, which can show a race inside the server.
async fn at_most_one_wins(test: &Test, taken: Option<Shares>, wanted: [Shares; 2]) -> Outcome {
    let (first, second, mut can_pause) = (test.raw_client().await?, test.raw_client().await?, true);
    for polls in 1..=2 * MOST_POLLS {
        let name = test.name();
        if let Some(taken) = taken {
            first.held(&test.long_claim(&name).sharing(taken)).await?;
        }
        let [one, other] = wanted.map(|shares| test.long_claim(&name).sharing(shares));
        let (one, other) = (first.attempt(&one), second.attempt(&other));
        match if can_pause { interleave(one, polls, other).await } else { Some(tokio::join!(one, other)) } {
            Some((one, other)) => {
                expect_match!((one?, other?), (Attempt::Busy(_), _) | (_, Attempt::Busy(_)))
            }
            None => can_pause = false,
        }
    }
    Ok(())
}

/// One client sends several claims for each of several locks at once, so that rivals can meet in a batch.
pub(super) async fn claims_that_ask_together_hold_one_after_the_other(test: Test) -> Outcome {
    let (client, names) = (test.raw_client().await?, [(); 4].map(|()| test.name()));
    // Play on new locks, then on used ones, and then with claims that queue.
    for queue in [false, false, true] {
        let rivals = |name| (0..3).map(|_| test.long_claim(name).queued(queue)).collect();
        try_join_all(names.iter().map(|name| take_turns(&client, rivals(name)))).await?;
    }
    Ok(())
}

async fn take_turns(client: &RawClient, mut claims: Vec<Claim>) -> Outcome {
    let mut last = None;
    while !claims.is_empty() {
        let attempts = try_join_all(claims.iter().map(|claim| client.attempt(claim))).await?;
        let mut grants = attempts.into_iter().enumerate().filter_map(|(index, attempt)| match attempt {
            Attempt::Held(grant) => Some((index, grant.token)),
            _ => None,
        });
        let Some((winner, token)) = grants.next() else {
            sleep(Duration::from_millis(10)).await;
            continue;
        };
        expect_eq!(grants.next(), None, "another claim holds the lock with the token {token}");
        expect_above!(Some(token), last);
        last = Some(token);
        let winner = claims.remove(winner);
        client.release_with_retries(&winner).await?;
    }
    Ok(())
}

/// Catches a backend that checks the lock first, and subscribes afterwards.
pub(super) async fn a_release_during_a_paused_acquire_is_not_missed(test: Test) -> Outcome {
    let (holder, waiter) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let waiting = test.long_claim(&claim.name).queued(true);
        holder.held(&claim).await?;
        let release = holder.release_with_retries(&claim);
        let Some((attempt, released)) = interleave(waiter.attempt(&waiting), polls, release).await else {
            break;
        };
        if let Attempt::Busy(busy) = released.and(attempt)?
            && let Some(notification) = busy.notification
        {
            _ = test
                .within(1.0, "a notification of the release", timeout(busy.retry_within, notification))
                .await?;
        }
        waiter.held_eventually(&waiting).await?;
    }
    Ok(())
}

pub(super) async fn a_dropped_wait_has_no_effect_after_its_release(test: Test) -> Outcome {
    let (holder, waiter, mut held) = (test.raw_client().await?, test.raw_client().await?, Vec::new());
    for shares in writer_and_reader(&test) {
        for polls in 1..=MOST_POLLS {
            let claim = test.long_claim(&test.name());
            let waiting = test.long_claim(&claim.name).sharing(shares).queued(true);
            holder.held(&claim).await?;
            held.push(claim);
            let is_answered = poll_times(waiter.acquire(&waiting), polls).await.is_some();
            waiter.release_with_retries(&waiting).await?;
            if is_answered {
                break;
            }
        }
    }
    // Give any dropped requests that are still in flight time to reach the server.
    test.sleep_ttls(0.5).await;
    for claim in held {
        holder.release_with_retries(&claim).await?;
        holder.held(&test.claim(&claim.name)).await?;
    }
    Ok(())
}
