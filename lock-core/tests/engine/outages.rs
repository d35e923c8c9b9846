//! Tests when the waits without a timeout give up on a server that is down, and what failed tries cost it.

use std::time::Duration;

use lock_core::{__private::unless_busy, Lock, Options, Result};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::support::{
    TTL, World,
    faulty::{Injection, RequestKind},
    millis, secs,
};

const LEASE: Duration = Duration::from_secs(11);

/// A task gives up only when a request fails, which can take a pause and a doubled request timeout.
const RETRY: Duration = Duration::from_secs(5);

/// Spawns a wait, which returns its result and how long it took.
fn wait(lock: &Lock) -> JoinHandle<(Result<()>, Duration)> {
    let (lock, began) = (lock.clone(), Instant::now());
    tokio::spawn(async move { (lock.acquire().await.map(drop), began.elapsed()) })
}

async fn assert_fails_after(wait: JoinHandle<(Result<()>, Duration)>, least: Duration) {
    let (result, took) = wait.await.unwrap();
    assert!(result.unwrap_err().is_transient());
    assert!((least..least + RETRY).contains(&took), "it failed after {took:?}");
}

#[tokio::test(start_paused = true)]
async fn each_task_fails_one_lease_after_its_own_start() {
    for injection in [Injection::Refuse, Injection::HangBefore] {
        let (locks, script) = World::new().client();
        script.always(RequestKind::Ready, injection);
        let lock = locks.lock("x").unwrap();
        let mut waits: Vec<_> = (0..10).map(|_| wait(&lock)).collect();
        for _ in 0..10 {
            sleep(secs(3)).await;
            waits.push(wait(&lock));
        }
        for wait in waits {
            assert_fails_after(wait, LEASE).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_head_inherits_the_start_of_the_outage() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Ready, Injection::Refuse);
    let lock = locks.lock("x").unwrap();
    let (head, next) = (wait(&lock), wait(&lock));
    sleep(secs(9)).await;
    head.abort();
    assert_fails_after(next, LEASE).await;
}

#[tokio::test(start_paused = true)]
async fn the_time_before_the_last_answer_does_not_count() {
    let world = World::new();
    let ((locks, script), (rival, _)) = (world.client(), world.client());
    let _held = rival.lock("x").unwrap().acquire().await.unwrap();
    let lock = locks.lock("x").unwrap();
    let waits = [wait(&lock), wait(&lock)];
    sleep(5 * TTL).await;
    for _ in 0..3 {
        script.always(RequestKind::Acquire, Injection::Refuse);
        sleep(TTL).await;
        script.heal();
        sleep(secs(2)).await;
    }
    assert!(!waits.iter().any(JoinHandle::is_finished));
    script.always(RequestKind::Acquire, Injection::Refuse);
    for wait in waits {
        assert_fails_after(wait, 8 * TTL + secs(6) + LEASE).await;
    }
}

/// Flow control holds most heads back, so they give up without a failed request of their own.
#[tokio::test(start_paused = true)]
async fn the_tasks_behind_a_head_that_cannot_send_give_up_with_it() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Acquire, Injection::HangBefore);
    let waits: Vec<_> = (0..1000).map(|task| wait(&locks.lock((task % 200).to_string()).unwrap())).collect();
    for wait in waits {
        let (result, took) = wait.await.unwrap();
        assert!(result.is_err() && (LEASE..2 * LEASE + RETRY).contains(&took), "it ended after {took:?}");
    }
}

/// Most of these tasks wait at the pool's gate, whose lease is shorter than that of the pool's locks.
#[tokio::test(start_paused = true)]
async fn the_waiters_of_a_pool_give_up_after_the_lease_of_its_locks() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Ready, Injection::Refuse);
    let pool = locks.lock_any(["a", "b"]).unwrap().with_ttl(12 * TTL).unwrap();
    let wait = |_| {
        let (pool, began) = (pool.clone(), Instant::now());
        tokio::spawn(async move { (pool.acquire().await.map(drop), began.elapsed()) })
    };
    for wait in (0..10).map(wait).collect::<Vec<_>>() {
        assert_fails_after(wait, 12 * LEASE).await;
    }
}

/// A read-only SQL server fails each acquire and each release, and each failure costs a new login.
#[tokio::test(start_paused = true)]
async fn the_releases_of_failed_tries_do_not_flood_a_server_that_refuses_them() {
    const TRIES: usize = 60;
    let world = World::new();
    let (locks, script) = world.client_with(Options::default());
    script.always(RequestKind::Acquire, Injection::LoseReply);
    script.always(RequestKind::Release, Injection::Refuse);
    for number in 0..TRIES {
        unless_busy(locks.lock(number.to_string()).unwrap().try_acquire().await).unwrap_err();
        sleep(millis(250)).await;
    }
    sleep(secs(10)).await;
    let releases = script.calls(RequestKind::Release);
    assert!((TRIES..3 * TRIES).contains(&releases), "{releases} releases");
    assert_eq!(world.store.lock_count(), TRIES);
    script.heal();
    while world.store.lock_count() == TRIES {
        sleep(millis(1)).await;
    }
    // The first success lets the others go on, except for the few that are in the pause after their own turn.
    sleep(millis(1)).await;
    assert!(world.store.lock_count() <= 8, "{} locks are left", world.store.lock_count());
    sleep(secs(1)).await;
    assert_eq!(world.store.lock_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn releases_stop_taking_turns_when_an_outage_ends_in_a_permanent_refusal() {
    let (locks, script) = World::new().client_with(Options::default());
    script.always(RequestKind::Acquire, Injection::LoseReply);
    script.always(RequestKind::Release, Injection::Refuse);
    for number in 0..60 {
        unless_busy(locks.lock(number.to_string()).unwrap().try_acquire().await).unwrap_err();
    }
    sleep(secs(1)).await;
    script.always(RequestKind::Release, Injection::Deny);
    sleep(secs(2)).await;
    assert_eq!(locks.statistics().releasing, 0);
}

/// The releases of held locks take no turns, so their failures would leave no turn for the others.
#[tokio::test(start_paused = true)]
async fn guards_that_cannot_be_released_do_not_delay_the_release_of_a_failed_try() {
    let world = World::new();
    let (locks, script) = world.client();
    let mut guards = Vec::new();
    for number in 0..10 {
        guards.push(locks.lock(number.to_string()).unwrap().acquire().await.unwrap());
    }
    sleep(millis(1)).await;
    script.always(RequestKind::Release, Injection::Refuse);
    script.next(RequestKind::Acquire, Injection::LoseReply);
    drop(guards);
    unless_busy(locks.lock("a").unwrap().try_acquire().await).unwrap_err();
    sleep(millis(1)).await;
    script.always(RequestKind::Release, Injection::HangBefore);
    let earlier = script.calls(RequestKind::Release);
    sleep(millis(12)).await;
    assert_eq!(script.calls(RequestKind::Release) - earlier, 11);
}

/// Only one shard of a cluster may be down, so its failures must not keep the other shards' claims from being released.
#[tokio::test(start_paused = true)]
async fn failed_releases_are_repeated_immediately_if_they_are_few_or_the_server_has_answered_since() {
    for (tries, answers, left) in [(7, false, 0), (8, false, 8), (8, true, 0)] {
        let world = World::new();
        let (locks, script) = world.client();
        for number in 0..tries {
            script.next(RequestKind::Acquire, Injection::LoseReply);
            script.next(RequestKind::Release, Injection::Refuse);
            unless_busy(locks.lock(number.to_string()).unwrap().try_acquire().await).unwrap_err();
        }
        sleep(millis(1)).await;
        if answers {
            locks.lock("x").unwrap().acquire().await.unwrap().release().await.unwrap();
        }
        sleep(millis(12)).await;
        assert_eq!(world.store.lock_count(), left, "{tries} tries, answers: {answers}");
    }
}
