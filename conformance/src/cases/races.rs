//! Requests that overlap. One request is paused at each of its `await`s in turn while another client acts, so a backend
//! that checks in one step and writes in the next fails every time.

mod operators;
mod records;
mod waiters;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lock_core::{
    FencingToken,
    backend::{Attempt, Claim, Renewal},
    guarantees::Promise,
};
use tokio::task::JoinSet;

use self::{operators::*, records::*, waiters::*};
use super::{
    lockstep::{Step::*, play, writer},
    support::{MOST_POLLS, interleave},
};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
    poll_times::poll_times,
    raw_client::RawClient,
};

const INSPECTION: Need = Need::Promised(Promise::Inspection);
const RECORDS: Need = Need::Promised(Promise::Records);
const SHARES: Need = Need::Promised(Promise::Shares);

pub(crate) const CASES: &[Case] = &[
    case!(one_of_two_interleaved_acquires_wins).checks(Law::Exclusion),
    case!(racing_clients_never_take_each_others_lock).checks(Law::Exclusion),
    case!(a_paused_acquire_gets_a_token_above_those_granted_meanwhile).checks(Law::Fencing),
    case!(a_paused_renewal_leaves_the_next_holder_alone),
    case!(a_paused_release_leaves_the_next_holder_alone),
    case!(simultaneous_requests_for_many_locks_get_their_own_answers),
    case!(a_paused_write_replaces_no_record_of_the_next_holder, RECORDS).checks(Law::OnlyHolder),
    case!(a_dropped_acquire_has_no_effect_after_its_release).checks(Law::InOrder),
    case!(a_paused_write_has_no_effect_after_the_loss_of_the_lock, RECORDS).checks(Law::OnlyHolder),
    case!(a_paused_write_replaces_no_later_write_of_its_holder, RECORDS).checks(Law::Versions),
    case!(a_paused_renewal_undoes_no_write, RECORDS).checks(Law::Beside),
    case!(two_tries_do_not_both_get_the_last_permit, SHARES).checks(Law::Shares),
    case!(a_reader_and_a_writer_that_ask_together_do_not_both_win, SHARES).checks(Law::Shares),
    case!(claims_that_ask_together_hold_one_after_the_other).checks(Law::Exclusion),
    case!(a_release_during_a_paused_acquire_is_not_missed, Need::Promised(Promise::Push))
        .checks(Law::NeverWaits),
    case!(a_dropped_wait_has_no_effect_after_its_release).checks(Law::Droppable),
    case!(a_paused_eviction_leaves_the_next_holder_alone, INSPECTION).checks(Law::Inspection),
    case!(a_paused_renewal_undoes_no_eviction, INSPECTION).checks(Law::Inspection),
    case!(a_paused_raise_of_the_tokens_leaves_a_new_holder_alone).checks(Law::Fencing),
];

/// Returns a claim for a lock that was held and released before.
async fn on_used_lock(test: &Test, client: &RawClient) -> Result<Claim, Failure> {
    let earlier = test.long_claim(&test.name());
    client.held(&earlier).await?;
    client.release_with_retries(&earlier).await?;
    Ok(test.long_claim(&earlier.name))
}

/// Passes the lock on. The release by another client stands in for the end of the lease.
async fn pass_on(client: &RawClient, from: &Claim, to: &Claim) -> Result<FencingToken, Failure> {
    client.release_with_retries(from).await?;
    Ok(client.held_eventually(to).await?.token)
}

async fn one_of_two_interleaved_acquires_wins(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for (is_used, is_retry) in [(true, false), (false, false), (true, true), (false, true)] {
        for polls in 1..=MOST_POLLS {
            let one =
                if is_used { on_used_lock(&test, &first).await? } else { test.long_claim(&test.name()) };
            let other = test.long_claim(&one.name);
            if is_retry {
                first.lose_first_request(&one);
            }
            let paused = first.attempt(&one);
            let both = interleave(paused, polls, second.attempt(&other));
            let Some((paused, between)) = both.await else { break };
            if let Attempt::Held(_) = between? {
                expect_match!(paused?, Attempt::Busy(_), "another client acquired the lock meanwhile");
            }
        }
    }
    Ok(())
}

/// Two threads race as often as they can for a second. This covers a backend that cannot be paused between its steps,
/// because they have no `await` between them.
async fn racing_clients_never_take_each_others_lock(test: Test) -> Outcome {
    let clients = [test.raw_client().await?, test.raw_client().await?];
    let (name, test, mut racers) = (test.name(), Arc::new(test), JoinSet::new());
    for client in clients {
        let (test, name) = (test.clone(), name.clone());
        racers.spawn(async move {
            let start = Instant::now();
            while start.elapsed() < Duration::from_secs(1) {
                let claim = test.long_claim(&name);
                if let Attempt::Held(_) = client.attempt(&claim).await? {
                    expect_match!(
                        client.renew(&claim).await?,
                        Renewal::Kept(_),
                        "right after a grant in a race"
                    );
                    client.release_with_retries(&claim).await?;
                }
            }
            Outcome::Ok(())
        });
    }
    racers.join_all().await.into_iter().collect()
}

async fn a_paused_acquire_gets_a_token_above_those_granted_meanwhile(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let one = on_used_lock(&test, &first).await?;
        let other = test.long_claim(&one.name);
        let short_hold = async {
            let attempt = second.attempt(&other).await?;
            second.release_with_retries(&other).await.map(|_| attempt)
        };
        let both = interleave(first.attempt(&one), polls, short_hold);
        let Some((paused, between)) = both.await else { break };
        if let (Attempt::Held(later), Attempt::Held(earlier)) = (paused?, between?) {
            expect_above!(later.token, earlier.token, "another client held and released the lock meanwhile");
        }
    }
    Ok(())
}

/// The paused renewal asks for a short lease. If the server applies it to the next holder, that holder loses its lock.
async fn a_paused_renewal_leaves_the_next_holder_alone(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    let mut successors = Vec::new();
    for polls in 1..=MOST_POLLS {
        let claim = test.claim(&test.name());
        let next = test.long_claim(&claim.name);
        first.held(&claim).await?;
        let both = interleave(first.renew(&claim), polls, pass_on(&second, &claim, &next));
        let Some((renewal, passed)) = both.await else { break };
        renewal.and(passed)?;
        successors.push(next);
    }
    tokio::time::sleep(test.lease() + test.grace()).await;
    for next in successors {
        expect_match!(
            second.renew(&next).await?,
            Renewal::Kept(_),
            "after a late renewal by the previous holder"
        );
    }
    Ok(())
}

async fn a_paused_release_leaves_the_next_holder_alone(test: Test) -> Outcome {
    let (first, second) = (test.raw_client().await?, test.raw_client().await?);
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let next = test.long_claim(&claim.name);
        first.held(&claim).await?;
        let paused = first.release_with_retries(&claim);
        let Some((release, passed)) = interleave(paused, polls, pass_on(&second, &claim, &next)).await else {
            break;
        };
        release.and(passed)?;
        expect_match!(
            second.renew(&next).await?,
            Renewal::Kept(_),
            "after a late release by the previous holder"
        );
        second.busy(&test.long_claim(&claim.name)).await?;
    }
    Ok(())
}

/// A backend may batch these requests, and batches use different statements than single requests.
async fn simultaneous_requests_for_many_locks_get_their_own_answers(test: Test) -> Outcome {
    let [first, second, third, rival] = ["first", "second", "third", "rival"].map(writer);
    let steps = [
        Acquires(first),
        Renews(first),
        Releases(first),
        Acquires(second),
        Releases(second),
        Acquires(third),
        IsRefused(rival),
        Releases(first),
        CannotRenew(second),
        Renews(third),
    ];
    play(&test, &steps).await
}

async fn a_dropped_acquire_has_no_effect_after_its_release(test: Test) -> Outcome {
    let (client, mut names) = (test.raw_client().await?, Vec::new());
    for polls in 1..=MOST_POLLS {
        let claim = test.long_claim(&test.name());
        let answer = poll_times(client.acquire(&claim), polls).await;
        client.release_with_retries(&claim).await?;
        names.push(claim.name);
        if answer.is_some() {
            break;
        }
    }
    // Give any dropped requests that are still in flight time to reach the server.
    test.sleep_ttls(1.0).await;
    for name in names {
        client.held(&test.claim(&name)).await?;
    }
    Ok(())
}
