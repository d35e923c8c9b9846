//! Tests who keeps to the delay that a throttling server asks for.

use lock_core::{__private::unless_busy, ErrorKind, recipes::Election};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    TTL, World,
    faulty::{Injection, RequestKind},
    secs,
};

#[tokio::test(start_paused = true)]
async fn waiters_keep_to_the_delay_and_do_not_take_it_for_an_outage() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Acquire, Injection::Throttle(8));
    let waits = [(); 2].map(|()| {
        let lock = locks.lock("x").unwrap();
        tokio::spawn(async move { lock.acquire().await.map(drop) })
    });
    sleep(secs(39)).await;
    assert_eq!(script.calls(RequestKind::Acquire), 5);
    script.heal();
    for wait in waits {
        wait.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_delay_does_not_extend_a_timeout() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Acquire, Injection::Throttle(60));
    let (began, error) =
        (Instant::now(), locks.lock("x").unwrap().acquire_within(secs(3)).await.unwrap_err());
    assert_eq!((error.kind(), began.elapsed()), (ErrorKind::Unavailable, secs(3)));
    assert_eq!(script.calls(RequestKind::Acquire), 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_asks_once_more_at_its_deadline_if_the_delay_ends_later() {
    for is_busy in [false, true] {
        let world = World::new();
        let (locks, script) = world.client();
        let _held = world.client().0.lock(if is_busy { "x" } else { "y" }).unwrap().acquire().await.unwrap();
        script.next(RequestKind::Acquire, Injection::Throttle(60));
        let began = Instant::now();
        let guard = unless_busy(locks.lock("x").unwrap().acquire_within(secs(3)).await).unwrap();
        assert_eq!((guard.is_none(), began.elapsed()), (is_busy, secs(3)));
        assert_eq!(script.calls(RequestKind::Acquire), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn an_observer_keeps_to_the_delay() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Read, Injection::Throttle(8));
    let mut observer = Election::new(locks.lock("leader").unwrap()).observe();
    assert!(timeout(secs(15), observer.next()).await.is_err());
    assert_eq!(script.calls(RequestKind::Read), 2);
}

#[tokio::test(start_paused = true)]
async fn renewals_records_and_releases_ignore_a_long_delay() {
    let world = World::new();
    let (locks, script) = world.client();
    let guard = locks.lock("x").unwrap().acquire().await.unwrap();
    for kind in [RequestKind::Renew, RequestKind::Write, RequestKind::Release] {
        script.next(kind, Injection::Throttle(60));
    }
    sleep(2 * TTL).await;
    let began = Instant::now();
    guard.write_record("done").await.unwrap();
    guard.release().await.unwrap();
    assert!(began.elapsed() < secs(1) && world.store.lock_count() == 0);
}
