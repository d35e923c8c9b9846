//! Renewals: they keep a lock for as long as it is held, and not a moment longer.

use std::{sync::Arc, time::Duration};

use lock_core::{
    Ended, Loss,
    backend::{Moment, Release, Renewal},
};
use tokio::task::JoinSet;

use super::support::{held_throughout, medium_lease_options, renewals_reach, until};
use crate::{
    Need, Test,
    built_in::{MEMCACHED, REDIS},
    case::{Case, Outcome, case},
    law::Law,
    link::Direction,
};

pub(crate) const CASES: &[Case] = &[
    case!(a_held_lock_is_renewed_until_its_release),
    case!(a_renewal_does_not_outlive_the_release, Need::OwnProcess),
    case!(a_lock_taken_again_after_a_loss_is_renewed, Need::DeleteRecord),
    case!(a_holder_connects_long_before_its_first_renewal, Need::Backend(&[MEMCACHED, REDIS]), Need::Wire),
    case!(one_renewal_is_under_way_at_a_time),
    case!(a_link_cut_twice_within_the_ttl_is_no_loss),
    case!(a_link_cut_time_and_again_is_no_loss),
    case!(a_lock_had_after_a_long_wait_has_nearly_a_full_lease),
    case!(the_loss_of_one_lock_leaves_the_others_renewed, Need::DeleteRecord),
    case!(every_renewal_gives_a_whole_lease).checks(Law::Alive),
];

async fn a_held_lock_is_renewed_until_its_release(test: Test) -> Outcome {
    let (client, rival) = (test.client_with(medium_lease_options(&test)).await?, test.raw_client().await?);
    let name = test.name();
    let held = client.acquire(&name).await?;
    for _ in 0..12 {
        held_throughout(&test, &held, 0.25).await?;
        rival.busy(&test.claim(&name)).await?;
        expect!(held.remaining() <= held.ttl());
    }
    let renewals = client.locks.statistics().renewals;
    expect!(renewals >= 6, "{renewals} renewals in three ttls");
    expect_eq!(held.release().await?, Ended::Released);
    rival.held(&test.claim(&name)).await?;
    Ok(())
}

/// Releases race with renewals in flight. Such a renewal must not keep the lock, recreate it or report a
/// loss. No requests follow the last release.
async fn a_renewal_does_not_outlive_the_release(test: Test) -> Outcome {
    let (test, mut racers) = (Arc::new(test), JoinSet::new());
    for _ in 0..test.rounds(8, 16) {
        racers.spawn(race(test.clone()));
    }
    while let Some(ended) = racers.join_next().await {
        ended??;
    }
    Ok(())
}

async fn race(test: Arc<Test>) -> Outcome {
    let (client, other) = (test.client_with(medium_lease_options(&test)).await?, test.raw_client().await?);
    let name = test.name();
    client.link.delay(Direction::ToServer, test.ttls(0.02));
    for round in 0..test.rounds(5, 200) {
        let renewals = || client.locks.statistics().renew.requests;
        let (held, before) = (client.acquire(&name).await?, renewals());
        // The link's delay keeps the renewal in flight. Watch the statistics rather than the link, where a request
        // could also belong to the handshake of a second connection.
        until(&test, "a renewal that is in flight", || renewals() > before).await?;
        if round % 2 == 0 {
            expect_eq!(held.release().await?, Ended::Released);
        } else {
            drop(held);
        }
        let next = test.long_claim(&name);
        test.within(3.0, "the release", other.held_eventually(&next)).await??;
        test.sleep_ttls(0.04).await;
        expect_match!(other.renew(&next).await?, Renewal::Kept(_));
        expect_eq!(other.release(&next).await?, Release::Removed);
    }
    let before = client.locks.statistics();
    test.sleep_ttls(0.5).await;
    other.held(&test.claim(&name)).await?;
    let after = client.locks.statistics();
    expect_eq!(after.renew.requests, before.renew.requests, "it was renewed after its release");
    expect_eq!(after.lost, 0);
    Ok(())
}

async fn a_lock_taken_again_after_a_loss_is_renewed(test: Test) -> Outcome {
    let (client, rival) = (test.client_with(medium_lease_options(&test)).await?, test.raw_client().await?);
    let name = test.name();
    // Do not record this hold in the history, because deleting the key may reset the fencing token.
    let lost = client.lock(&name).acquire().await?;
    test.delete_key(&name)?;
    expect_eq!(test.within(2.0, "the loss", lost.ended()).await?, Ended::Lost(Loss::Revoked));

    let again = client.acquire(&name).await?;
    held_throughout(&test, &again, 1.5).await?;
    drop(lost);
    held_throughout(&test, &again, 0.5).await?;
    rival.busy(&test.claim(&name)).await?;
    expect_eq!(again.release().await?, Ended::Released);
    Ok(())
}

/// A round trip takes most of the request timeout. Renewals must not overlap or report a loss.
async fn one_renewal_is_under_way_at_a_time(test: Test) -> Outcome {
    let client = test.client_with(medium_lease_options(&test).with_ttl(test.ttls(6.0))).await?;
    let held = client.acquire(&test.name()).await?;
    // Add the delay only after the first renewal, which may need several round trips to open its connection.
    renewals_reach(&test, &client, 1).await?;
    let round_trips = if Need::RecreatesKeys.met_by(test.fixture()) { 2.0 } else { 1.0 };
    client.link.delay(Direction::Both, test.ttls(0.3 / round_trips));
    let before = client.locks.statistics().renewals;
    let until = Moment::now() + test.limit(40.0);
    loop {
        expect!(held.check_held(), "lost, although each renewal is confirmed in time");
        let statistics = client.locks.statistics();
        let given_up = statistics.renewal_failures.saturating_sub(statistics.renew.errors);
        let ended = statistics.renew.answers + given_up;
        expect!(statistics.renew.requests <= ended + 1, "renewals overlap: {statistics:?}");
        if statistics.renewals >= before + 3 {
            break;
        }
        expect!(Moment::now() < until, "three renewals took too long: {statistics:?}");
        test.sleep_ttls(0.005).await;
    }
    expect_eq!(client.locks.statistics().lost, 0);
    Ok(())
}

async fn a_link_cut_twice_within_the_ttl_is_no_loss(test: Test) -> Outcome {
    cut(&test, 1, 2).await
}

/// Repeated cuts do not lose the lock, because the link works again immediately after each one.
async fn a_link_cut_time_and_again_is_no_loss(test: Test) -> Outcome {
    cut(&test, 3, 4).await
}

async fn cut(test: &Test, rounds: u64, times: u64) -> Outcome {
    let client = test.client_with(medium_lease_options(test)).await?;
    let held = client.acquire(&test.name()).await?;
    // Wait for the first renewal, which may have to open its connection.
    renewals_reach(test, &client, 1).await?;
    for _ in 0..rounds {
        // Cut the link during the renewal and during its retries.
        for _ in 0..times {
            let cuts = client.link.cuts();
            client.link.cut_after_requests(1);
            test.within(4.0, "a request", client.link.cut_more_than(cuts)).await?;
        }
        // The lock survives a whole ttl only if at least one renewal succeeds.
        held_throughout(test, &held, 1.0).await?;
    }
    let statistics = client.locks.statistics();
    expect!(statistics.renewal_failures >= rounds, "no renewal failed: {statistics:?}");
    expect_eq!(statistics.lost, 0);
    expect_eq!(held.release().await?, Ended::Released);
    Ok(())
}

async fn a_lock_had_after_a_long_wait_has_nearly_a_full_lease(test: Test) -> Outcome {
    let (holder, waiter) = (
        test.client_with(medium_lease_options(&test)).await?,
        test.client_with(medium_lease_options(&test)).await?,
    );
    let name = test.name();
    let first = holder.acquire(&name).await?;
    let (next, released) = tokio::join!(waiter.acquire(&name), async {
        held_throughout(&test, &first, 2.2).await?;
        first.release().await?;
        Outcome::Ok(())
    });
    released?;
    let next = next?;
    // Use a low bound, because a waiter that is handed the lock may have only half of its lease left. It then renews
    // immediately.
    let left = next.remaining();
    expect!(left > next.ttl().mul_f64(0.1), "only {left:?} of {:?} are left", next.ttl());
    let renewed = async {
        while next.remaining() < next.ttl().mul_f64(0.8) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    test.within(8.0, "nearly a full lease", renewed).await?;
    held_throughout(&test, &next, 1.2).await?;
    expect_eq!(next.release().await?, Ended::Released);
    Ok(())
}

async fn the_loss_of_one_lock_leaves_the_others_renewed(test: Test) -> Outcome {
    let client = test.client_with(medium_lease_options(&test)).await?;
    let (one, other) = (test.name(), test.name());
    let (lost, kept) = (client.acquire(&one).await?, client.acquire(&other).await?);
    test.delete_key(&one)?;
    expect_eq!(test.within(2.0, "the loss", lost.ended()).await?, Ended::Lost(Loss::Revoked));
    held_throughout(&test, &kept, 2.0).await?;
    expect_eq!(lost.release().await?, Ended::Lost(Loss::Revoked));
    expect_eq!(kept.release().await?, Ended::Released);
    Ok(())
}

/// Each renewal must give a full lease, no matter how many renewals there are or how quickly they follow each other.
async fn every_renewal_gives_a_whole_lease(test: Test) -> Outcome {
    let (raw, rival) = (test.raw_client().await?, test.raw_client().await?);
    let claim = test.claim_for(&test.name(), 4.0);
    let mut end = raw.held(&claim).await?.lease.end();
    for _ in 0..100 {
        let Renewal::Kept(lease) = raw.renew(&claim).await? else {
            return Err("expected Kept from `renew`, but saw Lost".into());
        };
        expect!(lease.length >= claim.lease, "{:?} of {:?}", lease.length, claim.lease);
        expect!(lease.since <= Moment::now(), "a lease from the future");
        expect!(lease.end() >= end, "a renewal has shortened the lease");
        end = lease.end();
    }
    rival.busy(&test.claim(&claim.name)).await?;
    expect_eq!(raw.release(&claim).await?, Release::Removed);
    rival.held(&test.claim(&claim.name)).await?;
    Ok(())
}

async fn a_holder_connects_long_before_its_first_renewal(test: Test) -> Outcome {
    let client = test.long_lease_client().await?;
    let before = client.link.requests().connections;
    let _held = client.acquire(&test.name()).await?;
    until(&test, "a connection for renewals", || client.link.requests().connections > before).await?;
    expect_eq!(client.locks.statistics().renewals, 0);
    Ok(())
}
