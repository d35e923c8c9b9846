//! Tests that a loss is reported in time and is final, and that the next holder does not get the lock too early.

use std::{
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use lock_core::{Ended, ErrorKind, Loss, Name};
use tokio::time::{Instant, timeout};

use crate::support::faulty::{Injection, RequestKind};
use crate::support::{TTL, World, millis, secs};

/// The usable part of a lease, which is the ttl of 10 s minus 1% for drift and a margin of 3 ms.
const USABLE: Duration = Duration::from_millis(9_897);
const GRACE: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_held_lock_is_renewed_and_its_token_stays() {
    let world = World::new();
    let (locks, script) = world.client();
    let lock = locks.lock("x").unwrap();
    let guard = lock.acquire().await.unwrap();
    assert_eq!(guard.ttl(), USABLE);
    tokio::time::sleep(TTL * 20).await;
    assert!(guard.is_held() && guard.remaining() > TTL / 2);
    let on_server: Vec<_> = lock.status().await.unwrap().holders.iter().map(|holder| holder.token).collect();
    assert_eq!(on_server, [Some(guard.fencing_token())]);
    // A renewal is due after each third of the usable lease, or up to a tenth of that period earlier.
    let renewals = script.calls(RequestKind::Renew);
    assert!((60..=68).contains(&renewals), "{renewals}");
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_lease_counts_from_before_the_request() {
    let world = World::new();
    let (locks, script) = world.client_with(World::options().with_request_timeout(secs(5)));
    script.next(RequestKind::Acquire, Injection::HangAfter);
    let lock = locks.lock("x").unwrap();
    let asked = Instant::now();
    let acquire = tokio::spawn(async move { lock.acquire().await.unwrap() });
    tokio::time::sleep(secs(4)).await;
    script.heal();
    script.always(RequestKind::Renew, Injection::Refuse);
    let guard = acquire.await.unwrap();
    assert_eq!(guard.remaining(), USABLE - asked.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_comes_too_late_is_asked_for_again() {
    let world = World::new();
    let (locks, script) = world.client_with(World::options().with_request_timeout(secs(60)));
    script.next(RequestKind::Acquire, Injection::HangAfter);
    let lock = locks.lock("x").unwrap();
    let acquire = tokio::spawn(async move { lock.acquire().await.unwrap() });
    tokio::time::sleep(secs(20)).await;
    script.heal();
    let guard = acquire.await.unwrap();
    assert_eq!(script.calls(RequestKind::Acquire), 2);
    assert!(guard.remaining() > TTL * 9 / 10, "{:?}", guard.remaining());
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_at_the_deadline_although_the_renewal_hangs() {
    let world = World::new();
    let (locks, script) = world.client();
    let acquired = Instant::now();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::HangBefore);
    let cancellation = guard.cancellation();
    let loss = timeout(TTL * 2, guard.ended()).await.expect("told by no later than the deadline");
    assert_eq!((loss, acquired.elapsed()), (Ended::Lost(Loss::Expired), USABLE));
    cancellation.cancelled().await;
    assert!(!guard.is_held());
    assert_eq!(guard.remaining(), millis(0));
    assert_eq!(guard.ensure(millis(0)).unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(locks.statistics().lost, 1);
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_revives_nothing() {
    let world = World::new();
    let (locks, script) = world.client_with(World::options().with_request_timeout(secs(60)));
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::HangAfter);
    tokio::time::sleep(USABLE + millis(1)).await;
    assert!(!guard.is_held());
    script.heal();
    tokio::time::sleep(secs(5)).await;
    assert!(!guard.is_held());
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Expired));
    assert_eq!(guard.release().await.unwrap_err().loss(), Some(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn after_the_deadline_the_lock_passes_on_only_when_the_grace_is_over() {
    let world = World::new();
    let (locks, script) = world.client();
    let (rival, _) = world.client();
    let acquired = Instant::now();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::Refuse);
    let next = rival.lock("x").unwrap().acquire().await.unwrap();
    assert!(acquired.elapsed() >= TTL + GRACE, "passed on after {:?}", acquired.elapsed());
    assert!(next.fencing_token() > guard.fencing_token());
    assert_eq!(script.calls(RequestKind::Release), 0, "released while the guard lived");
}

#[tokio::test(start_paused = true)]
async fn after_the_deadline_a_dropped_guard_frees_the_lock_at_once() {
    let world = World::new();
    let (locks, script) = world.client();
    let (rival, _) = world.client();
    let acquired = Instant::now();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::Refuse);
    let lost = guard.ended();
    tokio::spawn(async move {
        lost.await;
        drop(guard);
    });
    let _next = rival.lock("x").unwrap().acquire().await.unwrap();
    assert!(acquired.elapsed() < USABLE + millis(50), "passed on after {:?}", acquired.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_loss_on_the_server_is_reported_at_the_next_renewal() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    assert!(world.store.revoke(&Name::new("x").unwrap()));
    let lost = timeout(TTL / 3, guard.ended()).await.unwrap();
    assert_eq!(lost, Ended::Lost(Loss::Revoked));
    assert_eq!(guard.release().await.unwrap_err().loss(), Some(Loss::Revoked));
    assert_eq!(script.calls(RequestKind::Release), 0, "there was nothing to release");
}

#[tokio::test(start_paused = true)]
async fn failing_renewals_inside_the_lease_are_no_loss() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    for _ in 0..5 {
        script.next(RequestKind::Renew, Injection::Refuse);
    }
    tokio::time::sleep(TTL * 3).await;
    assert!(guard.is_held());
    assert_eq!(locks.statistics().renewal_failures, 5);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_renewal_is_given_up_and_asked_again_inside_the_lease() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.next(RequestKind::Renew, Injection::HangBefore);
    script.next(RequestKind::Renew, Injection::HangBefore);
    tokio::time::sleep(TTL * 2).await;
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_is_repeated_until_the_deadline() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::Deny);
    // The lock survives a briefly missing permission. Attempts are at most a second apart.
    tokio::time::sleep(TTL * 8 / 10).await;
    script.heal();
    tokio::time::sleep(TTL).await;
    assert!(guard.is_held(), "a renewal that was refused for a while ended the renewing");
    script.always(RequestKind::Renew, Injection::Deny);
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn after_a_suspend_the_first_check_reports_the_loss() {
    let world = World::new();
    let (locks, _) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    let mut lost = Box::pin(guard.ended());
    assert!(poll_once(&mut lost).is_none());
    world.clock.suspend(secs(60));
    // No timer has fired, so the guard must detect the loss by reading the clock.
    assert_eq!(poll_once(&mut lost), Some(Ended::Lost(Loss::Expired)));
    assert!(!guard.is_held());
    // No later renewal revives the lock.
    tokio::time::sleep(TTL).await;
    assert!(!guard.is_held());
}

fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    match Pin::new(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_hung_tasks_lock() {
    let world = World::new();
    let (locks, _) = world.client_with(World::options().with_max_hold(secs(60)));
    let (rival, _) = world.client();
    let acquired = Instant::now();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    assert_eq!(guard.ended().await, Ended::Lost(Loss::MaxHold));
    assert_eq!(acquired.elapsed(), secs(60));
    let _next = rival.lock("x").unwrap().acquire().await.unwrap();
    assert!(acquired.elapsed() <= secs(60) + TTL + GRACE + millis(100), "{:?}", acquired.elapsed());
}

#[tokio::test(start_paused = true)]
async fn run_stops_the_work_on_loss_and_only_then() {
    let world = World::new();
    let (locks, script) = world.client();
    let lock = locks.lock("x").unwrap();
    let guard = lock.acquire().await.unwrap();
    assert_eq!(guard.run(async { 42 }).await, Ok(42));
    script.always(RequestKind::Renew, Injection::Refuse);
    let work = async {
        tokio::time::sleep(TTL * 3).await;
        unreachable!("the work goes on after the loss");
    };
    assert_eq!(guard.run(work).await, Err::<(), _>(Loss::Expired));
    assert_eq!(guard.run(async { unreachable!("begun after the loss") }).await, Err::<(), _>(Loss::Expired));
}

#[tokio::test(start_paused = true)]
async fn an_orderly_end_is_reported_as_a_release() {
    let world = World::new();
    let (locks, _) = world.client();
    let lock = locks.lock("x").unwrap();
    let guard = lock.acquire().await.unwrap();
    let (lost, cancellation) = (guard.ended(), guard.cancellation());
    guard.release().await.unwrap();
    assert_eq!(lost.await, Ended::Released);
    assert!(cancellation.is_cancelled());

    let guard = lock.acquire().await.unwrap();
    let (lost, cancellation) = (guard.ended(), guard.cancellation());
    drop(guard);
    assert!(cancellation.is_cancelled());
    assert_eq!(lost.await, Ended::Released);
    assert_eq!(locks.statistics().lost, 0);
}

#[tokio::test(start_paused = true)]
async fn ensure_refuses_what_would_take_longer_than_the_lease_left() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::Refuse);
    tokio::time::sleep(secs(6)).await;
    assert!(guard.ensure(secs(3)).is_ok());
    assert_eq!(guard.ensure(secs(5)).unwrap_err().kind(), ErrorKind::NotGuaranteed);
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_renewal_in_flight() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.always(RequestKind::Renew, Injection::HangBefore);
    tokio::time::sleep(TTL / 3).await;
    assert_eq!(script.calls(RequestKind::Renew), 1);
    let begun = Instant::now();
    guard.release().await.unwrap();
    assert_eq!(begun.elapsed(), secs(0));
    script.heal();
    tokio::time::sleep(TTL).await;
    assert_eq!(world.store.lock_count(), 0, "the renewal brought it back");
}

#[tokio::test(start_paused = true)]
async fn a_guard_tells_why_its_renewals_have_failed() {
    let (locks, script) = World::new().client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    script.next(RequestKind::Renew, Injection::Refuse);
    tokio::time::sleep(TTL).await;
    assert!(guard.renewal_error().is_none());
    script.next(RequestKind::Renew, Injection::Deny);
    script.always(RequestKind::Renew, Injection::HangBefore);
    assert_eq!(guard.ended().await, Ended::Lost(Loss::Expired));
    assert_eq!(guard.renewal_error().unwrap().kind(), ErrorKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn the_remaining_time_ends_with_max_hold() {
    let (locks, script) = World::new().client_with(World::options().with_max_hold(secs(5)));
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    assert_eq!(guard.remaining(), secs(5));
    assert_eq!(guard.ensure(secs(6)).unwrap_err().kind(), ErrorKind::NotGuaranteed);
    tokio::time::sleep(secs(4)).await;
    assert_eq!((guard.remaining(), script.calls(RequestKind::Renew)), (secs(1), 1));
    assert_eq!(guard.ended().await, Ended::Lost(Loss::MaxHold));
}

#[tokio::test(start_paused = true)]
async fn a_release_after_max_hold_or_an_eviction_waits_for_the_server() {
    for loss in [Loss::MaxHold, Loss::Evicted] {
        for (injection, left) in [(Injection::Pass, 0), (Injection::Deny, 1), (Injection::HangBefore, 1)] {
            let world = World::new();
            let (locks, script) = world.client_with(World::options().with_max_hold(TTL));
            let lock = locks.lock("x").unwrap();
            let guard = lock.acquire().await.unwrap();
            if loss == Loss::Evicted {
                lock.evict().await.unwrap();
            }
            guard.ended().await;
            script.always(RequestKind::Release, injection);
            assert_eq!(guard.release().await.unwrap_err().loss(), Some(loss));
            assert_eq!((script.calls(RequestKind::Release), world.store.lock_count()), (1, left));
        }
    }
}
