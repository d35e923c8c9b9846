//! Operations for administrators: showing a lock's holders, listing locks, and evicting a holder.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use lock_core::{
    Ended, ErrorKind, Loss, Name, Options,
    backend::{Renewal, Shares},
    guarantees::Promise,
    state::LockStatus,
};

use super::{
    lockstep::{Step::*, play, writer},
    support::{listed, sleep_past, write, writer_and_reader},
};
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    law::Law,
};

const INSPECTION: Need = Need::Promised(Promise::Inspection);

pub(crate) const CASES: &[Case] = &[
    case!(the_status_names_the_holder, INSPECTION),
    case!(the_status_lists_the_queue_in_order, INSPECTION, Need::Promised(Promise::Fifo)),
    case!(the_names_of_taken_locks_are_listed, INSPECTION, Need::OwnServer),
    case!(a_lock_is_listed_while_it_has_a_live_claim, INSPECTION),
    case!(an_evicted_holder_stops_before_the_next_one_starts, INSPECTION),
    case!(only_the_holder_can_be_evicted, INSPECTION),
    case!(an_eviction_during_a_hand_over_is_kept, INSPECTION),
    case!(a_backend_without_inspection_says_so, Need::Absent(Promise::Inspection)).checks(Law::Declared),
];

async fn the_status_names_the_holder(test: Test) -> Outcome {
    let (client, other) = (test.raw_client().await?, test.raw_client().await?);
    let claim = test.claim_for(&test.name(), 60.0).labelled("web-2:4711");
    expect_eq!(other.backend.status(&claim.name).await?, LockStatus::default());

    let token = client.held(&claim).await?.token;
    let status = other.backend.status(&claim.name).await?;
    let [holder] = &*status.holders else { return Err(Failure::new("expected one holder").but(&status)) };
    expect_eq!((&*holder.label, holder.owner, holder.token), ("web-2:4711", Some(claim.owner), Some(token)));
    expect!(!holder.evicted && status.waiting.is_empty());
    if let Some(remaining) = holder.remaining {
        let most = claim.lease + test.fixture().guarantees().expiry_lag + Duration::from_secs(1);
        expect!(remaining > claim.lease / 2 && remaining <= most, "{remaining:?} of {:?}", claim.lease);
    }
    if let Some(since) = holder.since {
        // This assumes that the clocks of client and server roughly agree.
        let held = since.elapsed().unwrap_or_else(|early| early.duration());
        expect!(held < claim.lease, "held for {held:?}");
    }

    client.release(&claim).await?;
    expect_eq!(other.backend.status(&claim.name).await?, LockStatus::default());
    Ok(())
}

async fn the_status_lists_the_queue_in_order(test: Test) -> Outcome {
    let client = test.raw_client().await?;
    let name = test.name();
    let claims: Vec<_> = (0..4)
        .map(|number| test.claim_for(&name, 60.0).queued(true).labelled(format!("waiter:{number}")))
        .collect();
    client.held(&claims[0]).await?;
    // Keep the notifications alive, as real waiters would.
    let mut waiting = Vec::new();
    for claim in &claims[1..] {
        waiting.push(client.busy(claim).await?);
    }
    let status = client.backend.status(&name).await?;
    let labels: Vec<_> = status.holders.iter().chain(&status.waiting).map(|claim| &*claim.label).collect();
    expect_eq!(labels, ["waiter:0", "waiter:1", "waiter:2", "waiter:3"]);
    let owners: Vec<_> = status.waiting.iter().map(|claim| claim.owner).collect();
    expect_eq!(owners, claims[1..].iter().map(|claim| Some(claim.owner)).collect::<Vec<_>>());
    expect!(status.waiting.iter().all(|claim| claim.token.is_none()));
    Ok(())
}

async fn the_names_of_taken_locks_are_listed(test: Test) -> Outcome {
    let client = test.raw_client().await?;
    let long = "x".repeat(240);
    let names = ["jobs/a", "jobs/b", "jobs/ä%2F{x}*?[a]\\", "jobs/a/b", "other", &format!("jobs/{long}")];
    for name in names {
        client.held(&test.claim_for(&Name::new(name)?, 60.0)).await?;
    }
    let free = test.claim_for(&Name::new("jobs/free")?, 60.0);
    client.held(&free).await?;
    client.release(&free).await?;

    let expected = |prefix: &str| -> BTreeSet<_> {
        names.into_iter().filter(|name| name.starts_with(prefix)).flat_map(Name::new).collect()
    };
    for prefix in ["", "jobs/", "jobs/a", "jobs/ä%2F{", "jobs", "*", "%", "j_bs", "JOBS", "nothing"] {
        let listed: BTreeSet<_> = listed(client.backend.names(prefix).await)?.into_iter().collect();
        expect_eq!(listed, expected(prefix), "{prefix}");
    }
    Ok(())
}

async fn a_lock_is_listed_while_it_has_a_live_claim(test: Test) -> Outcome {
    let (client, prefix, guarantees) = (test.raw_client().await?, test.name(), test.fixture().guarantees());
    let name = |state: &str| Name::new(format!("{prefix}/{state}"));
    let (evicted, free) = (test.long_claim(&name("evicted")?), test.long_claim(&name("free")?));
    client.held(&evicted).await?;
    client.evict(&evicted.name, evicted.owner).await?;
    client.busy(&test.long_claim(&evicted.name).queued(true)).await?;
    let record = write(client.held(&free).await?.token, 1, "");
    if guarantees.records {
        client.write_record(&free, &record).await?;
    }
    client.release_with_retries(&free).await?;

    let (mut expected, mut lease) = (vec![evicted.name], Duration::ZERO);
    let can_queue = |shares: &Shares| *shares != Shares::ALL || guarantees.meets(Promise::Fifo);
    for shares in writer_and_reader(&test).into_iter().filter(can_queue) {
        let [dead, waiting, held] =
            ["dead", "waiting", "held"].map(|state| name(&format!("{state}-{shares}")));
        let (dead, waiting, held) = (dead?, waiting?, held?);
        client.held(&test.long_claim(&held).sharing(shares)).await?;
        // On these two locks, the holder expires. The waiter of the first expires too.
        for waiter in [test.claim(&dead), test.long_claim(&waiting)] {
            let waiter = waiter.sharing(shares).queued(true);
            lease = client.held(&test.claim(&waiter.name)).await?.lease.length;
            client.attempt(&waiter).await?;
        }
        expected.extend([waiting, held]);
    }
    // The server may hand a lock to a dead waiter for another lease.
    sleep_past(&test, 2 * lease).await?;
    let names = listed(client.backend.names(prefix.as_str()).await)?;
    expect_eq!(BTreeSet::from_iter(names), BTreeSet::from_iter(expected));
    Ok(())
}

/// An eviction only tells the holder to stop. The lock passes on when the guard is dropped.
async fn an_evicted_holder_stops_before_the_next_one_starts(test: Test) -> Outcome {
    let options = Options::default().with_ttl(test.ttls(40.0)).with_label("evicted");
    let (holder, other) = (test.client_with(options).await?, Arc::new(test.long_lease_client().await?));
    let held = holder.acquire(&test.name()).await?;
    let lock = other.lock(held.name());
    let evicted: Vec<_> = lock.evict().await?.into_iter().map(|holder| holder.label).collect();
    expect_eq!(evicted, ["evicted"]);
    expect!(lock.status().await?.holders[0].evicted);
    // The holder notices the eviction at its next renewal, after a third of the ttl.
    let ended = test.within(40.0, "the end of the evicted guard", held.ended()).await?;
    expect_eq!(ended, Ended::Lost(Loss::Evicted));
    expect!(other.try_acquire(held.name()).await?.is_none(), "it passed on while its guard lives");
    let waiting = other.start_waiting(held.name());
    drop(held);
    // Dropping the guard releases the lock, so the waiter need not wait for the lease to end.
    let next = test.within(15.0, "the lock, after the evicted guard was dropped", waiting).await???;
    expect!(!lock.status().await?.holders[0].evicted);
    next.release().await?;
    Ok(())
}

async fn only_the_holder_can_be_evicted(test: Test) -> Outcome {
    let [holder, waiter, next, rival] = ["holder", "waiter", "next", "rival"].map(writer);
    let steps = [
        Acquires(holder),
        Waits(waiter),
        StillWaits(waiter),
        IsEvicted(holder),
        StillWaits(waiter),
        Renews(holder),
        IsEvicted(holder),
        Releases(holder),
        IsWoken(waiter),
        Renews(waiter),
        IsEvicted(waiter),
        IsRefused(rival),
        Renews(waiter),
        Releases(waiter),
        Acquires(next),
        Renews(next),
    ];
    play(&test, &steps).await
}

/// The server may or may not hand the lock to a waiter before it asks again. The answer to the eviction says which.
async fn an_eviction_during_a_hand_over_is_kept(test: Test) -> Outcome {
    let (operator, client) = (test.raw_client().await?, test.raw_client().await?);
    for shares in writer_and_reader(&test) {
        let holder = test.long_claim(&test.name());
        let waiter = test.long_claim(&holder.name).sharing(shares).queued(true);
        operator.held(&holder).await?;
        let _notification = client.busy(&waiter).await?;
        operator.release(&holder).await?;
        let is_evicted = operator.evict(&waiter.name, waiter.owner).await?;
        client.held_eventually(&waiter).await?;
        expect_match!(
            (is_evicted, client.renew(&waiter).await?),
            (true, Renewal::Evicted) | (false, Renewal::Kept(_))
        );
    }
    Ok(())
}

async fn a_backend_without_inspection_says_so(test: Test) -> Outcome {
    let client = test.client().await?;
    let held = client.acquire(&test.name()).await?;
    let lock = client.lock(held.name());
    expect_eq!(lock.status().await.map_err(|error| error.kind()), Err(ErrorKind::Unsupported));
    expect_eq!(client.locks.names("").await.map_err(|error| error.kind()), Err(ErrorKind::Unsupported));
    expect!(held.is_held());
    Ok(())
}
