//! Servers whose times are wrong.

use std::sync::Arc;

use lock_core::{
    backend::{Attempt, Backend, Finding, PausedClock, Renewal},
    guarantees::Wakeup,
};
use lock_document::DocumentBackend;
use tokio::time::sleep;

use crate::{
    memory::MemoryStore,
    support::{EXPIRY, LEASE, SECOND, busy, claim, held, name},
};

fn client(store: &MemoryStore) -> DocumentBackend {
    let options = MemoryStore::options(Wakeup::Poll);
    DocumentBackend::with_clock(store.clone(), options, Arc::new(PausedClock::new()))
}

#[tokio::test(start_paused = true)]
async fn after_the_clock_goes_back_a_waiter_takes_over_only_from_a_dead_holder() {
    let (store, own) = (MemoryStore::new(SECOND), claim());
    let (holder, waiter) = (client(&store), client(&store));
    store.pass(100 * LEASE);
    let first = held(&holder, &own).await;
    for _ in 0..3 {
        store.server().elapsed -= 10 * LEASE;
        assert_eq!(busy(&waiter, &claim()).await.retry_within, EXPIRY);
        sleep(LEASE - SECOND).await;
        busy(&waiter, &claim()).await;
        assert!(matches!(holder.renew(&own).await.unwrap(), Renewal::Kept(_)));
    }

    store.server().elapsed -= 10 * LEASE;
    busy(&waiter, &claim()).await;
    sleep(EXPIRY - SECOND).await;
    assert_eq!(busy(&waiter, &claim()).await.retry_within, SECOND);
    sleep(SECOND).await;
    // A new client still finds the lock busy, because it has not seen the document stay unchanged for a lease.
    assert!(matches!(client(&store).acquire(&claim()).await.unwrap(), Attempt::Busy(_)));
    assert!(held(&waiter, &claim()).await > first);
}

/// Returns the findings of a holder that reads its lock a minute after the grant. `change` runs before that read.
async fn findings(change: impl FnOnce(&MemoryStore)) -> Vec<Finding> {
    let store = MemoryStore::new(SECOND);
    let holder = client(&store);
    store.pass(100 * LEASE);
    held(&holder, &claim()).await;
    sleep(60 * SECOND).await;
    store.pass(60 * SECOND);
    change(&store);
    holder.status(&name()).await.expect("there is no fault");
    holder.server_info().await.expect("there is no fault").findings
}

#[tokio::test(start_paused = true)]
async fn a_holder_notices_answers_whose_time_disagrees_with_the_stamps() {
    assert_eq!(findings(|store| store.server().lead = SECOND).await, []);
    // If the time in the answers is two leases ahead, the lease appears to have ended.
    for lead in [20 * SECOND, 2 * LEASE] {
        let found = findings(|store| store.server().lead = lead).await;
        assert!(matches!(&*found, [only] if only.is_error && only.problem.contains("s ahead")), "{found:?}");
    }
    let found = findings(|store| store.server().elapsed -= LEASE).await;
    assert!(matches!(&*found, [only] if !only.is_error && only.problem.contains("s behind")), "{found:?}");
}
