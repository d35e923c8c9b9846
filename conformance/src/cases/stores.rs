//! Locks stay exclusive when they are created and removed at full speed, and different stores do not share locks.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use lock_core::{Locks, Name};
use tokio::task::JoinSet;

use crate::{
    Need, Test,
    case::{Case, Outcome, case},
    client::Client,
    law::Law,
};

pub(crate) const CASES: &[Case] = &[
    case!(locks_that_are_held_for_no_time_never_overlap, Need::OwnProcess),
    case!(two_stores_share_no_lock).checks(Law::Named),
];

/// Takes the lock `times` times without waiting, and frees it by dropping or releasing the guard.
async fn acquire_repeatedly(client: &Client, name: &Name, inside: &AtomicUsize, times: u32) -> Outcome {
    let mut taken = 0;
    while taken < times {
        let Some(held) = answered(client.try_acquire(name).await)?.flatten() else {
            tokio::task::yield_now().await;
            continue;
        };
        expect_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two hold {name} at once");
        expect!(held.check_held());
        expect_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1, "two hold {name} at once");
        taken += 1;
        if taken % 2 == 0 {
            drop(held);
        } else {
            answered(held.release().await)?;
        }
    }
    Ok(())
}

/// Converts an error with an unknown outcome into `None`. Such errors can occur on a busy machine, and the client
/// cleans up after them.
fn answered<T>(answer: lock_core::Result<T>) -> lock_core::Result<Option<T>> {
    match answer {
        Err(error) if error.is_transient() => Ok(None),
        other => other.map(Some),
    }
}

/// Three clients create and remove the lock's entry in the store as fast as they can.
async fn locks_that_are_held_for_no_time_never_overlap(test: Test) -> Outcome {
    let (name, inside) = (test.name(), Arc::new(AtomicUsize::new(0)));
    // Use fewer rounds on a document store, where the rivals' reads and conflicts make each grant cost dozens of
    // requests.
    let times = test.rounds(60, if Need::ReadsFirst.met_by(test.fixture()) { 200 } else { 3000 });
    let mut clients = JoinSet::new();
    for _ in 0..3 {
        let client = test.stall_proof_client().await?;
        let (name, inside) = (name.clone(), inside.clone());
        clients.spawn(async move { acquire_repeatedly(&client, &name, &inside, times).await });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    expect_eq!(test.history().len(), 3 * times as usize);
    Ok(())
}

/// Locks are shared by everybody who names the same store, and by nobody else.
async fn two_stores_share_no_lock(test: Test) -> Outcome {
    let (here, there) = (test.long_lease_client().await?, test.long_lease_client().await?);
    let name = test.name();
    let held = here.acquire(&name).await?;
    expect!(there.try_acquire(&name).await?.is_none(), "two clients of one store do not contend");

    let elsewhere = tokio::task::block_in_place(|| test.fixture().serve())?;
    let backend = test.connect(&elsewhere.url(None)).await?;
    let locks = Locks::with_options(backend, test.options().with_ttl(test.long()))?;
    let beside = locks.lock(name.as_str())?.try_acquire().await?;
    expect!(held.check_held() && beside.is_held());
    beside.release().await?;
    expect!(there.try_acquire(&name).await?.is_none(), "a release in one store freed the lock in another");
    held.release().await?;
    Ok(())
}
