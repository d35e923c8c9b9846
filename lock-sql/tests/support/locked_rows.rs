//! Checks of rows that another transaction keeps locked. Both SQL backends run these checks.

use std::time::Duration;

use futures_util::future::join_all;
use lock_conformance::support::{TIMEOUT, until};
use lock_core::{__private::unless_busy, Guard, Lock, Locks, Options, backend::Backend};
use tokio::{task::JoinSet, time::timeout};

/// `lock_rows` locks the rows of all locks whose names begin with `locked`. Its transaction ends when `unlock` is
/// called.
pub(crate) async fn locked_rows_cost_no_other_lock<T>(
    backend: impl Backend,
    connections: usize,
    lock_rows: impl AsyncFnOnce() -> T,
    unlock: impl AsyncFnOnce(T),
) {
    let rows = 4 * connections;
    let options =
        Options::default().with_ttl(Duration::from_secs(9)).with_request_timeout(Duration::from_secs(3));
    let locks = Locks::with_options(backend, options).unwrap();
    let named = |prefix: &str| -> Vec<Lock> {
        (0..rows).map(|number| locks.lock(format!("{prefix}/{number}")).unwrap()).collect()
    };
    let hold = async |locks: Vec<Lock>| -> Vec<Guard> {
        join_all(locks.iter().map(async |lock| lock.acquire().await.unwrap())).await
    };
    let shared = |locks: Vec<Lock>| locks.into_iter().map(|lock| lock.shared()).collect::<Vec<_>>();
    let _renewed = (
        hold(named("locked/renewed")).await,
        hold(shared(vec![locks.lock("locked/readers").unwrap(); rows])).await,
    );
    let (released, written) = (hold(named("locked/released")).await, hold(named("locked/written")).await);
    for guard in hold(named("locked/acquired")).await {
        guard.release().await.unwrap();
    }
    let mut others = hold(named("other")).await;
    others.extend(hold(shared(named("other/reader"))).await);
    others[0].write_record("creates the table").await.unwrap();

    let transaction = lock_rows().await;
    drop(released);
    let mut blocked = JoinSet::new();
    for (guard, lock) in written.into_iter().zip(named("locked/acquired")) {
        blocked.spawn(async move { guard.write_record("never").await.is_err() });
        blocked.spawn(async move { unless_busy(lock.acquire_within(Duration::from_secs(8)).await).is_err() });
    }
    until("a request for a locked row has failed", || locks.statistics().acquire.errors > 0).await;
    let new = locks.lock("new").unwrap();
    let work = async {
        while let Some(has_failed) = blocked.join_next().await {
            assert!(has_failed.unwrap());
            let guard = new.acquire_within(Duration::from_secs(3)).await.unwrap();
            guard.write_record("done").await.unwrap();
            guard.release().await.unwrap();
        }
    };
    timeout(2 * TIMEOUT, work).await.unwrap();
    let renewals = locks.statistics().renewals + others.len() as u64;
    until("more renewals", || locks.statistics().renewals >= renewals || !others.iter().all(Guard::is_held))
        .await;
    assert_eq!(others.iter().filter(|guard| !guard.is_held()).count(), 0, "other locks are lost");
    let error = unless_busy(named("locked/acquired")[0].try_acquire().await).unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("another transaction"), "{error}");

    unlock(transaction).await;
    timeout(TIMEOUT, hold(named("locked/acquired"))).await.unwrap();
}
