//! Tests which operations `close` stops immediately, and what holders can still do before its timeout.

use std::time::Duration;

use lock_core::{
    Ended, ErrorKind, Locks, Loss, Name,
    recipes::{Once, Outcome, Slot},
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::support::{
    TTL, World,
    faulty::{Injection, RequestKind},
    secs,
};

fn close(locks: &Locks, timeout: Duration) -> JoinHandle<Vec<Name>> {
    let locks = locks.clone();
    tokio::spawn(async move { locks.close(timeout).await })
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_renewed_until_its_guard_is_dropped_or_the_time_is_over() {
    let world = World::new();
    let ((locks, _), (rival, _)) = (world.client(), world.client());
    let first = locks.lock("first").unwrap().acquire().await.unwrap();
    let last = locks.lock("last").unwrap().acquire().await.unwrap();
    let (began, closing) = (Instant::now(), close(&locks, 5 * TTL));
    assert_eq!(first.ended().await, Ended::Lost(Loss::Closed));
    assert_eq!((began.elapsed(), first.remaining()), (Duration::ZERO, Duration::ZERO));

    assert!(rival.lock("first").unwrap().acquire_within(3 * TTL).await.unwrap().is_none());
    drop(first);
    assert!(rival.lock("first").unwrap().acquire_within(secs(1)).await.unwrap().is_some());
    drop(rival.lock("last").unwrap().acquire().await.unwrap());
    assert_eq!(began.elapsed().as_secs(), (5 * TTL).as_secs());
    assert_eq!(closing.await.unwrap(), []);
    assert_eq!(last.write_record("late").await.unwrap_err().kind(), ErrorKind::Lost);
}

/// `close` must cancel an acquire that is in flight. On a slow server, a request with several round trips could
/// otherwise outlast `close` and leave the lock taken.
#[tokio::test(start_paused = true)]
async fn the_first_request_of_an_acquire_ends_at_once_and_its_claim_is_released() {
    let world = World::new();
    let ((locks, script), (rival, _)) = (world.client(), world.client());
    script.always(RequestKind::Acquire, Injection::HangAfter);
    let (waited, tried) = (locks.lock("waited").unwrap(), locks.lock("tried").unwrap());
    let began = Instant::now();
    let (waited, tried, unconfirmed) =
        tokio::join!(biased; waited.acquire(), tried.try_acquire(), locks.close(TTL));
    assert_eq!((began.elapsed(), script.calls(RequestKind::Acquire)), (Duration::ZERO, 2));
    assert_eq!([waited.unwrap_err().kind(), tried.unwrap_err().kind()], [ErrorKind::Closed; 2]);
    assert_eq!(unconfirmed, []);
    for name in ["waited", "tried"] {
        assert!(rival.lock(name).unwrap().try_acquire().await.unwrap().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_finishes_in_time_is_marked() {
    let world = World::new();
    let ((locks, _), (rival, _)) = (world.client(), world.client());
    let slot = Slot::key("v1").unwrap();
    let Once::Due(job) = locks.lock("job").unwrap().once(&slot).await.unwrap() else { panic!("not due") };
    let (began, closing) = (Instant::now(), close(&locks, 5 * TTL));
    sleep(3 * TTL).await;
    job.complete().await.unwrap();
    assert_eq!(closing.await.unwrap(), []);
    assert_eq!(began.elapsed(), 3 * TTL);

    let job = rival.lock("job").unwrap();
    assert!(matches!(job.once(&slot).await.unwrap(), Once::Done(_)));
    assert_eq!(job.history().await.unwrap().runs[0].outcome, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_ends_meanwhile_allows_no_write() {
    let (locks, script) = World::new().client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::Refuse);
    let _closing = close(&locks, 5 * TTL);
    sleep(TTL / 2).await;
    guard.write_record("in time").await.unwrap();
    // After the ttl, a write must fail, although the server keeps the lock for the grace period.
    sleep(TTL / 2).await;
    assert_eq!(guard.write_record("late").await.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn the_max_hold_of_a_clone_ends_only_its_own_locks_and_close_does_not_extend_it() {
    let world = World::new();
    let ((locks, _), (rival, _)) = (world.client(), world.client());
    assert_eq!(locks.with_max_hold(Duration::ZERO).unwrap_err().kind(), ErrorKind::InvalidInput);
    let _limited = locks.with_max_hold(TTL).unwrap().lock("limited").unwrap().acquire().await.unwrap();
    let _other = locks.lock("other").unwrap().acquire().await.unwrap();
    let _closing = close(&locks, 9 * TTL);
    assert!(rival.lock("limited").unwrap().acquire_within(3 * TTL).await.unwrap().is_some());
    assert!(rival.lock("other").unwrap().acquire_within(3 * TTL).await.unwrap().is_none());
}
