//! Time to live: a lease of any length is either rejected or honoured, and none lasts forever.

use std::{sync::Arc, time::Duration};

use lock_core::{
    Ended, ErrorKind, Locks, Name, Options,
    backend::{Attempt, Moment, Release, Renewal},
};
use tokio::task::JoinSet;

use super::support::{held_throughout, medium_lease_options, medium_ttl};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
    soak::stalls::Stalls,
};

pub(crate) const CASES: &[Case] = &[
    case!(options_that_cannot_work_are_refused).checks(Law::Guards),
    case!(a_lease_of_any_length_is_refused_or_kept),
    case!(a_lease_too_short_to_use_ends_by_itself),
    case!(every_key_has_an_expiry, Need::Commands, Need::DeleteRecord),
    case!(a_lease_ends_no_sooner_than_it_says_and_soon_after),
    case!(fractions_of_a_millisecond_are_rounded_up),
    case!(renewals_are_timed_by_the_effective_ttl).checks(Law::Guards),
    case!(a_wait_may_last_longer_than_the_ttl).checks(Law::Guards),
    case!(a_short_lease_runs_out_while_a_long_one_lives),
];

const LONGEST: [Duration; 3] =
    [Duration::from_hours(20 * 365 * 24), Duration::from_millis(u64::MAX), Duration::MAX];

async fn options_that_cannot_work_are_refused(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let sent = raw.link.requests().total;
    let options = || test.options();
    let mut bad: Vec<Options> = vec![
        options().with_grace(Duration::MAX),
        options().with_drift(0.5),
        options().with_drift(-0.01),
        options().with_drift(f64::NAN),
        options().with_margin(test.ttl()),
        options().with_max_hold(Duration::ZERO),
        options().with_request_timeout(Duration::ZERO),
        options().with_request_timeout(Duration::MAX),
        options().with_max_waiters(0),
        options().with_label(""),
        options().with_label("two words"),
        options().with_label("x".repeat(65)),
    ];
    let short = [Duration::ZERO, Duration::from_nanos(1), Duration::from_micros(999)];
    bad.extend(short.iter().chain(&LONGEST).map(|ttl| options().with_ttl(*ttl)));
    for options in bad {
        let result = Locks::with_options(raw.backend.clone(), options.clone());
        let Err(error) = result else { return Err(format!("{options:?} were taken").into()) };
        expect_eq!(error.kind(), ErrorKind::InvalidInput, "{options:?}");
    }
    expect_eq!(raw.link.requests().total, sent);
    Ok(())
}

/// The backend must either return an error, or grant a lease of at least the requested length that can be renewed and
/// released.
async fn a_lease_of_any_length_is_refused_or_kept(test: Test) -> Outcome {
    let (raw, rival) = (test.raw_client().await?, test.raw_client().await?);
    // Find the poll interval for an ordinary lease. A huge lease must not cause an overflow that makes waiters poll
    // faster.
    let ordinary = test.long_claim(&test.name());
    raw.held(&ordinary).await?;
    let soonest = test.lease().min(rival.busy(&test.claim(&ordinary.name)).await?.retry_within / 4);
    for lease in LONGEST {
        let mut claim = test.claim(&test.name());
        claim.lease = lease;
        let before = Moment::now();
        let Ok(attempt) = raw.acquire(&claim).await else { continue };
        let Attempt::Held(grant) = attempt else { return Err(format!("{attempt:?}").into()) };
        expect!(grant.lease.since >= before);
        expect!(grant.lease.length >= lease.min(LONGEST[0]), "{:?} of {lease:?}", grant.lease.length);
        let Renewal::Kept(renewed) = raw.renew(&claim).await? else {
            return Err(format!("expected Kept for a lease of {lease:?}, but saw Lost").into());
        };
        expect!(renewed.length >= lease.min(LONGEST[0]), "{:?} of {lease:?}", renewed.length);
        let busy = rival.busy(&test.claim(&claim.name)).await?;
        expect!(busy.retry_within >= soonest, "asked to come back after {:?}", busy.retry_within);
        expect_eq!(raw.release(&claim).await?, Release::Removed);
        rival.held(&test.claim(&claim.name)).await?;
    }
    Ok(())
}

/// A lock that is granted or renewed with a tiny lease expires soon, even if its previous lease was longer.
async fn a_lease_too_short_to_use_ends_by_itself(test: Test) -> Outcome {
    let (raw, rival) = (test.raw_client().await?, test.raw_client().await?);
    let short = [0, 1, 999_000, 1_000_000, 1_000_001].map(Duration::from_nanos);
    for lease in short {
        let mut claim = test.claim(&test.name());
        claim.lease = lease;
        if let Ok(Attempt::Held(grant)) = raw.acquire(&claim).await {
            expect!(grant.lease.length >= lease, "{:?} of {lease:?}", grant.lease.length);
        }
        let next = test.claim(&claim.name);
        test.within(3.0, "the end of the lease", rival.held_eventually(&next)).await??;

        let mut claim = test.claim_for(&test.name(), 2.0);
        raw.held(&claim).await?;
        claim.lease = lease;
        if let Ok(Renewal::Kept(renewed)) = raw.backend.renew(&claim).await {
            expect!(renewed.length >= lease, "{:?} of {lease:?}", renewed.length);
        }
        let next = test.claim(&claim.name);
        test.within(5.0, "the end of the lease", rival.held_eventually(&next)).await??;
    }
    Ok(())
}

async fn every_key_has_an_expiry(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let left = |name: &Name| -> Result<i64, crate::case::Failure> {
        Ok(test.command(&["PTTL", &test.key(name)?])?.parse()?)
    };
    let short = [0, 1, 999_000, 123_450_000, 500_000_000].map(Duration::from_nanos);
    for lease in short.into_iter().chain(LONGEST) {
        let mut claim = test.claim(&test.name());
        claim.lease = lease;
        raw.held(&claim).await?;
        let granted = left(&claim.name)?;
        // The shortest leases may have expired already (-2), but the key must never lack an expiry (-1).
        assert_ne!(granted, -1, "granted for {lease:?}");
        raw.renew(&claim).await?;
        let renewed = left(&claim.name)?;
        assert_ne!(renewed, -1, "renewed for {lease:?}");
        if lease > test.ttl() {
            expect!(granted > 0 && renewed > 0, "{granted} and {renewed} of {lease:?}");
        }
        let most = i64::try_from(lease.as_millis()).unwrap_or(i64::MAX).saturating_add(1);
        expect!(granted <= most && renewed <= most, "{granted} and {renewed} of {lease:?}");
    }
    Ok(())
}

/// Takes leases of several lengths at once, while a rival polls each lock to see when it becomes free.
async fn a_lease_ends_no_sooner_than_it_says_and_soon_after(test: Test) -> Outcome {
    let test = Arc::new(test);
    let mut leases = JoinSet::new();
    for of_ttl in [0.2, 0.45, 0.9, 1.7] {
        let test = test.clone();
        leases.spawn(async move {
            let stalls = Stalls::start();
            let (raw, rival) = (test.raw_client().await?, test.raw_client().await?);
            let claim = test.claim_for(&test.name(), of_ttl);
            let lease = raw.held(&claim).await?.lease;
            let granted = Moment::now();
            let next = test.long_claim(&claim.name);
            rival.held_eventually(&next).await?;
            let taken = Moment::now();
            expect!(taken >= lease.end(), "taken {:?} too soon", lease.end().saturating_since(taken));
            // The server may count the lease from the grant rather than from when the request was sent.
            let lag = test.fixture().guarantees().expiry_lag + stalls.worst();
            let latest = granted + lease.length + lag + test.ttls(2.0);
            expect!(taken <= latest, "taken {:?} too late", taken.saturating_since(latest));
            expect_eq!(raw.renew(&claim).await?, Renewal::Lost);
            Outcome::Ok(())
        });
    }
    while let Some(ended) = leases.join_next().await {
        ended??;
    }
    Ok(())
}

async fn fractions_of_a_millisecond_are_rounded_up(test: Test) -> Outcome {
    let fraction = Duration::from_micros(450);
    let raw = test.raw_client().await?;
    let mut claim = test.claim(&test.name());
    claim.lease += fraction;
    expect!(raw.held(&claim).await?.lease.length >= claim.lease);
    let Renewal::Kept(renewed) = raw.renew(&claim).await? else {
        return Err("expected Kept from `renew`, but saw Lost".into());
    };
    expect!(renewed.length >= claim.lease);

    let ttl = medium_ttl(&test) + fraction;
    let client = test.client_with(medium_lease_options(&test).with_ttl(ttl)).await?;
    let held = client.acquire(&test.name()).await?;
    // Subtract the default drift and margin, as the engine does.
    expect!(held.ttl() >= ttl.mul_f64(0.99) - Duration::from_millis(3), "{:?} of {ttl:?}", held.ttl());
    held_throughout(&test, &held, 2.0).await?;
    let (deadline, ended) = (Moment::now() + held.remaining(), held.release().await?);
    if ended != Ended::Released && Moment::now() >= deadline {
        return Err(Failure::stalled("the lease ended before the server had answered the release"));
    }
    expect_eq!(ended, Ended::Released);
    Ok(())
}

/// The client renews after about a third of the lease that the server actually grants, and not much more
/// often.
async fn renewals_are_timed_by_the_effective_ttl(test: Test) -> Outcome {
    let client = test.client_with(medium_lease_options(&test)).await?;
    let held = client.acquire(&test.name()).await?;
    let begun = Moment::now();
    held_throughout(&test, &held, 3.0).await?;
    expect!(held.remaining() <= held.ttl());
    let statistics = client.locks.statistics();
    // Leave out failed renewals, because they are retried immediately.
    let renewals = statistics.renew.requests - statistics.renewal_failures;
    let thirds = Moment::now().saturating_since(begun).as_secs_f64() / held.ttl().as_secs_f64() * 3.0;
    // A renewal is at most 10% early, and one more may be in flight. Load on the machine can only lower the count.
    let most = thirds / 0.9 + 1.0;
    expect!(renewals as f64 <= most, "{renewals} renewals in {thirds} thirds");
    expect!(renewals >= 6, "{renewals} renewals in {thirds} thirds");
    Ok(())
}

async fn a_wait_may_last_longer_than_the_ttl(test: Test) -> Outcome {
    let (holder, waiter) = (
        test.client_with(medium_lease_options(&test)).await?,
        test.client_with(medium_lease_options(&test)).await?,
    );
    let name = test.name();
    let held = holder.acquire(&name).await?;
    let begun = Moment::now();
    let time_limit = test.ttls(2.5);
    let result = waiter.acquire_within(&name, time_limit).await?;
    expect!(result.is_none(), "it was held all the time");
    let waited = Moment::now().saturating_since(begun);
    expect!(waited >= time_limit, "gave up after {waited:?} of {time_limit:?}");
    expect!(waited <= time_limit + test.limit(1.0), "gave up after {waited:?} of {time_limit:?}");

    let time_limit = test.limit(20.0);
    let (next, released) = tokio::join!(waiter.acquire_within(&name, time_limit), async {
        held_throughout(&test, &held, 1.5).await?;
        held.release().await?;
        Outcome::Ok(())
    });
    released?;
    let next = next?.ok_or("gave up before the timeout")?;
    expect!(next.check_held());
    next.release().await?;
    Ok(())
}

/// The code that expires leases must not sleep until the longest one ends.
async fn a_short_lease_runs_out_while_a_long_one_lives(test: Test) -> Outcome {
    let (raw, client) = (test.raw_client().await?, test.client_with(medium_lease_options(&test)).await?);
    let (long, short) = (test.long_claim(&test.name()), test.claim_for(&test.name(), 0.3));
    raw.held(&long).await?;
    raw.held(&short).await?;
    let bound = 0.3 + 6.0 + test.fixture().guarantees().expiry_lag.as_secs_f64() / test.ttl().as_secs_f64();
    test.within(bound, "the end of the short lease", client.acquire(&short.name)).await??.release().await?;
    raw.busy(&test.claim(&long.name)).await?;
    expect_eq!(raw.release(&long).await?, Release::Removed);
    Ok(())
}
