//! Concurrent requests, and requests that are given up.

use std::{
    fs::File,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use lock_core::backend::{Backend, Release};
use tokio::{runtime::Runtime, time::timeout};

use crate::support::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_one_holds_at_a_time_and_tokens_grow_with_every_grant() {
    let locks = Locks::new();
    let (inside, newest) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let (mut tasks, floor) = (tokio::task::JoinSet::new(), ahead_of_the_clock());
    let name = claim("x", LONG).name;
    locks.connect().await.raise_token(&name, lock_core::FencingToken::new(floor)).await.unwrap();
    for _ in 0..8 {
        let (backend, inside, newest) = (locks.connect().await, inside.clone(), newest.clone());
        tasks.spawn(async move {
            for _ in 0..25 {
                let claim = claim("x", LONG);
                let token = acquire(&backend, &claim).await.token.value();
                assert!(!inside.swap(true, Ordering::SeqCst));
                assert!(newest.swap(token, Ordering::SeqCst) < token);
                inside.store(false, Ordering::SeqCst);
                assert_eq!(until_unlocked(|| backend.release(&claim)).await, Release::Removed);
            }
        });
    }
    timeout(LONG, tasks.join_all()).await.unwrap();
    assert_eq!(newest.load(Ordering::SeqCst), floor + 200);
}

#[tokio::test]
async fn only_a_release_notifies_the_waiter() {
    let locks = Locks::new();
    let (holder, waiter) = (locks.connect().await, locks.connect().await);
    let (held_claim, waiting_claim) = (claim("x", LONG), claim("x", LONG));
    let first = held(&holder, &held_claim).await.token.value();
    let mut notification =
        busy(&waiter, &waiting_claim).await.notification.expect("an inotify instance is left");
    drop(busy(&waiter, &waiting_claim).await);
    drop(busy(&holder, &claim("x", LONG)).await);
    held(&holder, &claim("y", LONG)).await;
    timeout(Duration::from_millis(100), &mut notification).await.unwrap_err();
    holder.release(&held_claim).await.unwrap();
    assert!(timeout(TIMEOUT, notification).await.unwrap().is_none());
    assert_eq!(held(&waiter, &waiting_claim).await.token.value(), first + 1);
}

#[tokio::test]
async fn a_single_try_leaves_nothing_and_has_no_notification() {
    let locks = Locks::new();
    let (holder, other) = (locks.connect().await, locks.connect().await);
    let held_claim = claim("x", LONG);
    held(&holder, &held_claim).await;
    assert!(busy(&other, &claim("x", LONG).queued(false)).await.notification.is_none());
    holder.release(&held_claim).await.unwrap();
    held(&holder, &claim("x", LONG)).await;
}

#[test]
fn an_acquire_that_was_given_up_writes_nothing_after_the_release() {
    let locks = Locks::new();
    let runtime = Runtime::new().unwrap();
    let backend = runtime.block_on(locks.connect());
    let before = runtime.block_on(async {
        // Create the state file, and keep it locked until the request for `dropped` has been cancelled.
        let (first, dropped) = (claim("x", LONG), claim("x", LONG));
        let token = held(&backend, &first).await.token;
        backend.release(&first).await.unwrap();
        let file = File::open(locks.state_file("x")).unwrap();
        file.lock().unwrap();
        timeout(Duration::from_millis(30), backend.acquire(&dropped)).await.unwrap_err();
        drop(file);
        assert_eq!(backend.release(&dropped).await.unwrap(), Release::Absent);
        token
    });
    // Dropping the runtime waits for blocking tasks that are still running.
    drop(runtime);
    let token = Runtime::new().unwrap().block_on(async { held(&backend, &claim("x", LONG)).await.token });
    assert_eq!(token.value(), before.value() + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_undoes_an_acquire_that_was_dropped_at_any_time() {
    let locks = Locks::new();
    let (backend, other) = (locks.connect().await, locks.connect().await);
    // The delay grows until some requests succeed before they are dropped, and have to be undone.
    let mut undone = 0;
    let mut delay = Duration::ZERO;
    while undone < 10 {
        let dropped = claim("x", LONG);
        let _ = timeout(delay, backend.acquire(&dropped)).await;
        if backend.release(&dropped).await.unwrap() == Release::Removed {
            undone += 1;
        }
        let next = claim("x", LONG);
        held(&other, &next).await;
        other.release(&next).await.unwrap();
        delay += Duration::from_micros(50);
    }
}
