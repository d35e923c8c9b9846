//! Tests that the readers of one process ask for a lock one after the other.

use lock_core::{__private::unless_busy, Guard, Lock};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::support::{
    World,
    faulty::{Injection, RequestKind},
    millis, secs,
};

/// Starts a task that waits for the lock, and lets it get as far as it can.
async fn start(lock: Lock) -> JoinHandle<Guard> {
    let task = tokio::spawn(async move { timeout(secs(60), lock.acquire()).await.unwrap().unwrap() });
    sleep(millis(5)).await;
    task
}

#[tokio::test(start_paused = true)]
async fn many_waiting_tasks_have_one_claim_in_the_queue_of_the_server() {
    let world = World::new();
    let ((ours, _), (theirs, _)) = (world.client(), world.client());
    for lock in [
        ours.lock("read").unwrap().shared(),
        ours.semaphore("permits", 65_536).unwrap(),
        ours.lock("write").unwrap(),
    ] {
        let _holder = theirs.lock(lock.name()).unwrap().acquire().await.unwrap();
        for _ in 0..20 {
            drop(start(lock.clone()).await);
        }
        assert_eq!(lock.status().await.unwrap().waiting.len(), 1, "{}", lock.name());
    }
}

#[tokio::test(start_paused = true)]
async fn no_reader_overtakes_a_writer_of_its_own_or_of_another_process() {
    for is_own in [true, false] {
        let world = World::new();
        let [ours, theirs] = [(); 2].map(|()| world.client().0.lock("a").unwrap());
        let holder = theirs.acquire().await.unwrap();
        let earlier = start(ours.shared()).await;
        let writer = start(if is_own { ours.clone() } else { theirs }).await;
        let later = start(ours.shared()).await;
        holder.release().await.unwrap();
        let reader = earlier.await.unwrap();
        assert!(ours.shared().try_acquire().await.unwrap_err().is_busy() && !writer.is_finished());
        reader.release().await.unwrap();
        let writer = writer.await.unwrap();
        assert!(!later.is_finished());
        writer.release().await.unwrap();
        assert!(later.await.unwrap().is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_only_try_take_turns() {
    let (locks, script) = World::new().client();
    script.always(RequestKind::Acquire, Injection::HangBefore);
    for lock in vec![locks.lock("a").unwrap().shared(); 3] {
        tokio::spawn(async move { unless_busy(lock.try_acquire().await) });
    }
    sleep(millis(5)).await;
    assert_eq!(script.calls(RequestKind::Acquire), 1);
}
