//! Tests that a future leaves nothing on the server, at whichever point it is dropped.

use std::{
    future::Future,
    pin::Pin,
    sync::mpsc,
    task::{Context, Poll},
};

use lock_core::{__private::unless_busy, Guard, Lock, Locks, Result, memory::Memory};

use crate::support::faulty::{Injection, RequestKind};
use crate::support::{World, millis, secs};

/// Polls a future a limited number of times and then drops it. Returns its output if it has finished.
struct Polls<F> {
    future: Pin<Box<F>>,
    left: usize,
}

impl<F: Future> Future for Polls<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        self.left -= 1;
        self.future.as_mut().poll(context).map(Some)
    }
}

#[derive(Clone, Copy, Debug)]
enum How {
    Acquire,
    Within,
    Try,
}

async fn ask(how: How, lock: Lock) -> Result<Option<Guard>> {
    match how {
        How::Acquire => lock.acquire().await.map(Some),
        How::Within => unless_busy(lock.acquire_within(secs(5)).await),
        How::Try => unless_busy(lock.try_acquire().await),
    }
}

/// Cancels an operation after more and more polls until it completes, and checks the store after each cancellation.
async fn drop_at_every_poll(how: How, busy: bool, injection: Injection) {
    let mut count = 0;
    loop {
        let world = World::new();
        let (locks, script) = world.client();
        let (rival, _) = world.client();
        let held = if busy { Some(rival.lock("x").unwrap().acquire().await.unwrap()) } else { None };
        script.next(RequestKind::Acquire, injection);

        let future = Box::pin(ask(how, locks.lock("x").unwrap()));
        let polled = tokio::spawn(Polls { future, left: count });
        let releaser = tokio::spawn(async move {
            tokio::time::sleep(secs(1)).await;
            drop(held);
        });
        let ended = polled.await.unwrap();
        let finished = ended.is_some();
        drop(ended);
        script.heal();
        releaser.await.unwrap();

        // Wait for much less than a lease, so that only a release can have removed the claim.
        tokio::time::sleep(secs(2)).await;
        assert_eq!(
            world.store.lock_count(),
            0,
            "{how:?}, busy {busy}, {injection:?}: left after {count} polls"
        );
        assert_eq!((locks.statistics().held, locks.statistics().waiting), (0, 0));
        let free = rival.lock("x").unwrap().try_acquire().await;
        assert!(free.is_ok(), "{how:?}, busy {busy}, {injection:?}: not free after {count} polls");
        assert!(count < 100, "the future is never ready");
        if finished {
            assert!(count > 0);
            return;
        }
        count += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_dropped_at_any_poll_leaves_nothing() {
    for how in [How::Acquire, How::Within, How::Try] {
        for busy in [false, true] {
            let injections = [
                Injection::Pass,
                Injection::Refuse,
                Injection::LoseReply,
                Injection::HangBefore,
                Injection::HangAfter,
            ];
            for injection in injections {
                drop_at_every_poll(how, busy, injection).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_dropped_at_any_poll_still_releases() {
    for injection in [Injection::Pass, Injection::Refuse, Injection::LoseReply] {
        for left in 0..6 {
            let world = World::new();
            let (locks, script) = world.client();
            let guard = locks.lock("x").unwrap().acquire().await.unwrap();
            script.next(RequestKind::Release, injection);
            let _ = Polls { future: Box::pin(guard.release()), left }.await;
            tokio::time::sleep(secs(1)).await;
            assert_eq!(world.store.lock_count(), 0, "{injection:?}, {left} polls");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_dropped_lets_the_next_in_line_pass() {
    let world = World::new();
    let (locks, _) = world.client();
    let (rival, _) = world.client();
    let held = rival.lock("x").unwrap().acquire().await.unwrap();
    let lock = locks.lock("x").unwrap();
    let waiting: Vec<_> = (0..3)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { lock.acquire().await })
        })
        .collect();
    tokio::time::sleep(secs(1)).await;
    assert_eq!(locks.statistics().waiting, 3);
    let [head, middle, last] = waiting.try_into().unwrap();
    head.abort();
    middle.abort();
    tokio::time::sleep(secs(1)).await;
    assert_eq!(locks.statistics().waiting, 1);
    drop(held);
    let guard = tokio::time::timeout(secs(1), last).await.unwrap().unwrap().unwrap();
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_wait_leaves_before_its_task_runs_again() {
    for injection in [Injection::Pass, Injection::HangAfter] {
        let world = World::new();
        let ((locks, script), (rival, _)) = (world.client(), world.client());
        let _held = rival.lock("x").unwrap().acquire().await.unwrap();
        script.next(RequestKind::Acquire, Injection::Pass);
        script.next(RequestKind::Acquire, injection);
        assert!(tokio::time::timeout(secs(4), locks.lock("x").unwrap().acquire()).await.is_err());
        let statistics = locks.statistics();
        assert_eq!((statistics.waiting, statistics.releasing), (0, 1), "{injection:?}");
        tokio::time::sleep(secs(60)).await;
        assert_eq!(script.calls(RequestKind::Acquire), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_task_behind_a_dropped_wait_goes_on_although_the_worker_blocks() {
    let locks = Locks::new(Memory::new()).unwrap();
    let lock = locks.lock("x").unwrap();
    let held = lock.acquire().await.unwrap();
    let first = tokio::spawn(async move {
        let ((acquired, has_acquired), behind) = (mpsc::channel(), lock.clone());
        let queue_behind = async {
            tokio::spawn(async move { acquired.send(behind.acquire().await) });
            while locks.statistics().waiting < 2 || locks.statistics().acquire.answers < 2 {
                tokio::time::sleep(millis(10)).await;
            }
        };
        tokio::select! {
            biased;
            _ = lock.acquire() => panic!("the lock is held"),
            () = queue_behind => {}
        }
        // Release the lock from another thread, which wakes no task on this worker.
        std::thread::spawn(move || drop(held));
        has_acquired.recv_timeout(secs(30)).expect("the next task is stuck").map(drop)
    });
    first.await.unwrap().unwrap();
}
