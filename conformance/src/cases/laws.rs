//! The laws of a backend, tested by calling its methods directly.

use std::{future::Future, sync::Arc, time::Duration};

use lock_core::{
    backend::{Attempt, Claim, Moment, Release, Renewal},
    guarantees::Promise,
};

use super::support::counts_from_first_look;
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
    poll_times::poll_times,
    raw_client::RawClient,
    soak::stalls::Stalls,
};

pub(crate) const CASES: &[Case] = &[
    case!(named_by_the_caller).checks(Law::Named),
    case!(idempotent).checks(Law::Idempotent),
    case!(never_waits_for_another_owner).checks(Law::NeverWaits),
    case!(a_busy_answer_takes_no_longer_than_a_grant).checks(Law::NeverWaits),
    case!(a_release_after_a_busy_answer_is_notified, Need::Promised(Promise::Push)).checks(Law::NeverWaits),
    case!(a_release_before_the_subscription_is_seen, Need::Commands, Need::Promised(Promise::Push))
        .checks(Law::NeverWaits),
    case!(exact).checks(Law::Exact),
    case!(droppable).checks(Law::Droppable),
    case!(honest).checks(Law::Honest),
    case!(alive).checks(Law::Alive),
];

/// Other clients find a claim by its name and owner, whichever request they send first.
async fn named_by_the_caller(test: Test) -> Outcome {
    let first = test.raw_client().await?;
    let name = test.name();
    let claim = test.long_claim(&name);
    let token = first.held(&claim).await?.token;

    // Rebuild the claim as a process would after a crash.
    let written_down = Claim::new(name.clone(), claim.owner, claim.lease);
    let (second, third, fourth) =
        (test.raw_client().await?, test.raw_client().await?, test.raw_client().await?);
    expect_eq!(second.held(&written_down).await?.token, token);
    expect_match!(third.renew(&written_down).await?, Renewal::Kept(_));
    expect_eq!(fourth.release(&written_down).await?, Release::Removed);
    expect_eq!(first.renew(&claim).await?, Renewal::Lost);
    first.held(&test.claim(&name)).await?;
    Ok(())
}

/// Repeating a request while the claim is alive returns the same answer and the same token.
async fn idempotent(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let (claim, rival) = (test.claim_for(&name, 20.0), test.claim_for(&name, 20.0));
    let token = raw.held(&claim).await?.token;
    for _ in 0..3 {
        expect_eq!(raw.held(&claim).await?.token, token);
        raw.busy(&rival).await?;
        raw.busy(&rival.clone().queued(true)).await?;
        expect_match!(raw.renew(&claim).await?, Renewal::Kept(_));
    }
    raw.release(&rival).await?;
    expect_eq!(raw.release(&claim).await?, Release::Removed);
    for _ in 0..3 {
        expect_eq!(raw.release(&claim).await?, Release::Absent);
        expect_eq!(raw.renew(&claim).await?, Renewal::Lost);
    }
    expect_above!(raw.held(&rival).await?.token, token);
    Ok(())
}

/// A request returns even while another owner holds the lock, and says when to retry.
async fn never_waits_for_another_owner(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let (claim, rival) = (test.claim_for(&name, 6.0), test.claim_for(&name, 6.0));
    raw.held(&claim).await?;
    for queue in [false, true] {
        let rival = rival.clone().queued(queue);
        let busy = test.within(3.0, "busy, from a lock that is held for twice as long", raw.busy(&rival));
        let busy = busy.await??;
        let bound = claim.lease + test.fixture().guarantees().expiry_lag;
        expect!(busy.retry_within <= bound, "{:?} > {bound:?}", busy.retry_within);
        // Dropping the notification must be harmless, whether or not it was polled.
        if let Some(wake) = busy.notification {
            let _ = poll_times(wake, 1).await;
        }
    }
    test.within(3.0, "an answer for the holder", raw.renew(&claim)).await??;
    test.within(3.0, "the release", raw.release(&claim)).await??;
    raw.held(&rival).await?;
    Ok(())
}

/// Catches a backend that waits for a while before it reports a busy lock. Only the fastest answer counts, so a stall
/// of the machine cannot fail the case.
async fn a_busy_answer_takes_no_longer_than_a_grant(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    for queue in [false, true] {
        let (mut slowest_grant, mut fastest_busy) = (Duration::ZERO, Duration::MAX);
        for _ in 0..5 {
            let (name, start) = (test.name(), Moment::now());
            raw.held(&test.long_claim(&name)).await?;
            let granted = Moment::now();
            raw.busy(&test.long_claim(&name).queued(queue)).await?;
            slowest_grant = slowest_grant.max(granted.saturating_since(start));
            fastest_busy = fastest_busy.min(Moment::now().saturating_since(granted));
        }
        // Use a generous bound, because joining a queue can take several round trips.
        let bound = 10 * slowest_grant + Duration::from_millis(200);
        if fastest_busy > bound {
            return Err(Failure::new(format!("expected the fastest Busy to take at most {bound:?}"))
                .but(&fastest_busy));
        }
    }
    Ok(())
}

/// The notification in `Busy` reports a release that happens before the notification is first polled.
async fn a_release_after_a_busy_answer_is_notified(test: Test) -> Outcome {
    let (holder, waiter) = (test.raw_client().await?, test.raw_client().await?);
    for _ in 0..test.rounds(10, 200) {
        let name = test.name();
        let claim = test.long_claim(&name);
        let waiting = test.long_claim(&name).queued(true);
        holder.held(&claim).await?;
        let wake = waiter.notification(&waiting).await?;
        holder.release(&claim).await?;
        test.within(4.0, "the notification after a release", wake).await?;
        waiter.held(&waiting).await?;
        waiter.release(&waiting).await?;
    }
    Ok(())
}

/// The lock is released while the subscription is delayed. The check after subscribing finds the lock free.
async fn a_release_before_the_subscription_is_seen(test: Test) -> Outcome {
    let (holder, waiter) = (test.raw_client().await?, Arc::new(test.long_lease_client().await?));
    let claim = test.long_claim(&test.name());
    holder.held(&claim).await?;
    let before = waiter.link.requests().of("SUBSCRIBE");
    waiter.link.hold_from("SUBSCRIBE");
    let waiting = waiter.start_waiting(&claim.name);
    let subscribing = waiter.link.sent(|requests| requests.of("SUBSCRIBE") > before);
    test.within(4.0, "the subscription", subscribing).await?;
    holder.release(&claim).await?;
    waiter.link.heal();
    test.within(4.0, "the lock, though its release was not heard", waiting).await???.release().await?;
    Ok(())
}

/// Each request affects only its own claim.
async fn exact(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let name = test.name();
    let (claim, stranger) = (test.claim_for(&name, 20.0), test.claim_for(&name, 20.0));
    expect_eq!(raw.release(&claim).await?, Release::Absent);
    expect_eq!(raw.renew(&claim).await?, Renewal::Lost);

    let token = raw.held(&claim).await?.token;
    expect_eq!(raw.renew(&stranger).await?, Renewal::Lost);
    expect_eq!(raw.release(&stranger).await?, Release::Absent);
    raw.busy(&stranger).await?;
    expect_eq!(raw.release(&stranger).await?, Release::Absent, "a try that was busy left its claim behind");
    // The same owner under another name is another claim.
    let elsewhere = Claim::new(test.name(), claim.owner, claim.lease);
    expect_eq!(raw.release(&elsewhere).await?, Release::Absent);
    expect_eq!(raw.renew(&elsewhere).await?, Renewal::Lost);

    expect_eq!(raw.held(&claim).await?.token, token);
    expect_eq!(raw.release(&claim).await?, Release::Removed);
    expect_eq!(raw.release(&claim).await?, Release::Absent);
    Ok(())
}

/// A request may be dropped at any await. A release cleans up immediately; otherwise the lease expires.
async fn droppable(test: Test) -> Outcome {
    let (raw, other) = (test.raw_client().await?, test.raw_client().await?);
    let mut abandoned = Vec::new();
    for polls in 0.. {
        let released = test.claim_for(&test.name(), 20.0);
        let left = test.claim(&test.name());
        poll_times(raw.acquire(&released), polls).await.transpose()?;
        raw.release_with_retries(&released).await?;
        other.held(&test.claim_for(&released.name, 20.0)).await?;

        let acquired = poll_times(raw.acquire(&left), polls).await.transpose()?;
        abandoned.push((Moment::now(), left));
        renew_and_release_dropped(&test, &raw, &other, polls).await?;
        if acquired.is_some() {
            break;
        }
    }
    let stalls = Stalls::start();
    // Give the dropped requests time to reach the server.
    test.sleep_ttls(0.2).await;
    for (dropped, claim) in abandoned {
        let must_watch = counts_from_first_look(&test, &other, &claim.name).await?;
        let dropped = if must_watch { Moment::now() } else { dropped };
        let asked = Moment::now().saturating_since(dropped);
        let free = other.held_eventually(&test.claim_for(&claim.name, 20.0));
        test.within(4.0, "the end of an abandoned claim", free).await??;
        let after = Moment::now().saturating_since(dropped);
        // Extend the bound if this check began late. The names are checked one after another, which can take longer
        // than a takeover on a busy machine.
        let bound = test.takeover().max(asked) + test.ttls(1.0) + stalls.worst();
        expect!(after < bound, "an abandoned claim was kept for {after:?}, more than {bound:?}");
    }
    Ok(())
}

async fn renew_and_release_dropped(test: &Test, raw: &RawClient, other: &RawClient, polls: usize) -> Outcome {
    let claim = test.claim_for(&test.name(), 20.0);
    raw.held(&claim).await?;
    poll_times(raw.backend.renew(&claim), polls).await.transpose()?;
    raw.held(&claim).await?;
    poll_times(raw.backend.release(&claim), polls).await.transpose()?;
    raw.release_with_retries(&claim).await?;
    other.held(&test.claim_for(&claim.name, 20.0)).await?;
    Ok(())
}

/// A backend reports only what the server has answered. A lost reply is an unknown outcome.
async fn honest(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let (claim, new) = (test.long_claim(&test.name()), test.long_claim(&test.name()));
    let token = raw.held(&claim).await?.token;
    // A fresh claim that the backend could not send would rightly be Absent.
    raw.lose_first_request(&new);

    raw.link.down();
    for claim in [&claim, &new] {
        says_nothing(&test, raw.acquire(claim)).await?;
        says_nothing(&test, raw.backend.renew(claim)).await?;
        says_nothing(&test, raw.backend.release(claim)).await?;
    }
    raw.link.heal();
    let back = async {
        while raw.backend.renew(&new).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    test.within(20.0, "answers, once the link has healed", back).await?;
    expect_eq!(raw.held(&claim).await?.token, token, "nothing was asked of the server meanwhile");

    raw.link.lose_next_reply();
    if let Ok(attempt) = raw.acquire(&new).await {
        // The backend may have retried, in which case the answer comes from the server.
        expect!(matches!(attempt, Attempt::Held(_)), "{attempt:?}");
    }
    test.within(20.0, "answers, after a reply was lost", async {
        while raw.backend.renew(&claim).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await?;
    raw.held(&new).await?;
    Ok(())
}

/// Checks that a request fails or stays pending while the server is unreachable.
async fn says_nothing<T: std::fmt::Debug>(
    test: &Test,
    request: impl Future<Output = lock_core::Result<T>>,
) -> Outcome {
    match tokio::time::timeout(test.ttls(0.5), request).await {
        Ok(Ok(word)) => {
            Err(Failure::new(format!("expected an error while the server is unreachable, but saw {word:?}")))
        }
        Ok(Err(_)) | Err(_) => Ok(()),
    }
}

/// An acquire or a renewal keeps the claim for another lease. Without either, the claim expires.
async fn alive(test: Test) -> Outcome {
    let (raw, other) = (test.raw_client().await?, test.raw_client().await?);
    let name = test.name();
    let lag = test.fixture().guarantees().expiry_lag;
    // Use a lease of several seconds, because a busy machine can delay a request that long.
    let parts = (5.0 + 2.0 * lag.as_secs_f64()) / test.ttl().as_secs_f64();
    let (claim, rival) = (test.claim_for(&name, parts), test.claim_for(&name, parts));
    let lease = raw.held(&claim).await?.lease.length;
    // One pause is shorter than the lease. Two are longer than the lease plus the server's expiry lag.
    let pause = (lease + lag).mul_f64(0.55);
    tokio::time::sleep(pause).await;
    raw.held(&claim).await?;
    tokio::time::sleep(pause).await;
    other.busy(&rival).await?;
    let Renewal::Kept(_) = raw.renew(&claim).await? else {
        return Err(Failure::new("the repeated acquire did not keep the claim"));
    };
    tokio::time::sleep(pause).await;
    other.busy(&rival).await?;
    let free = other.held_eventually(&rival);
    test.within(parts + 0.4, "the end of a lease that nobody renews", free).await??;
    Ok(())
}
