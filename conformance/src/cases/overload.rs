//! When a process asks for more than the server can handle, its new claims must wait and its held locks must survive.

use std::time::Duration;

use lock_core::{Options, backend::Moment};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::support::until;
use crate::{
    Need, Test,
    case::{Case, Failure, Outcome, case},
    soak::stalls::Stalls,
};

pub(crate) const CASES: &[Case] = &[
    case!(a_burst_of_locks_that_are_kept_loses_none, Need::OwnProcess),
    case!(dropped_waits_do_not_pile_up, Need::OwnProcess),
];

/// Every granted lock adds renewals to the load, so the client must acquire fewer locks if the server cannot keep up.
async fn a_burst_of_locks_that_are_kept_loses_none(test: Test) -> Outcome {
    let ttl = test.stretched(Duration::from_secs(4));
    // Keep the default request timeout. With a longer timeout, a grant could arrive when its lease is nearly over.
    let client = test.client_with(Options::default().with_ttl(ttl)).await?;
    let _older = client.acquire(&test.name()).await?;
    // A task keeps its guard until it is joined.
    let mut burst = JoinSet::new();
    for _ in 0..test.rounds(100, 5_000) {
        let lock = client.lock(&test.name());
        burst.spawn(async move { lock.acquire().await });
    }
    until(&test, "a lock of the burst", || client.locks.statistics().acquired > 1).await?;
    let (stalls, end) = (Stalls::start(), Moment::now() + ttl * test.rounds(1, 5) + ttl / 4);
    let mut stood_still = false;
    while Moment::now() < end {
        sleep(ttl / 20).await;
        test.history().step();
        stood_still |= stalls.worst() > ttl / 6;
        let statistics = client.locks.statistics();
        if stood_still && statistics.lost > 0 {
            return Err(Failure::stalled(
                "locks were lost after a stall that outlasted the timeout of a renewal",
            ));
        }
        expect!(statistics.lost == 0, "{statistics:?}");
    }
    Ok(())
}

/// Waits are cancelled faster than the server can answer the releases that clean up after them.
async fn dropped_waits_do_not_pile_up(test: Test) -> Outcome {
    const NAMES: usize = 4;
    let (holder, client) = (test.long_lease_client().await?, test.long_lease_client().await?);
    let (mut held, mut tasks) = (Vec::new(), JoinSet::new());
    // Open the connections before adding latency.
    client.acquire(&test.name()).await?.release().await?;
    client.link.set_round_trip(Duration::from_millis(40));
    for _ in 0..NAMES {
        let name = test.name();
        held.push(holder.acquire(&name).await?);
        let (lock, locks, rounds) = (client.lock(&name), client.locks.clone(), test.rounds(100, 1_000));
        tasks.spawn(async move {
            let mut most = 0;
            for _ in 0..rounds {
                expect!(timeout(Duration::from_millis(2), lock.acquire()).await.is_err(), "it is busy");
                most = locks.statistics().releasing.max(most);
            }
            most
        });
    }
    let most = tasks.join_all().await.into_iter().max().unwrap_or(0);
    expect!((1..=10 * NAMES).contains(&most), "{most} releases were pending");
    client.link.set_round_trip(Duration::ZERO);
    for held in held {
        let name = held.name().clone();
        held.release().await?;
        test.within(20.0, "the lock after all those waits", client.acquire(&name)).await??;
    }
    Ok(())
}
