//! A program for the release 0.1.9. Never edit it: it stands for the programs that we cannot edit.
//!
//! That release added no public item, but ends waits and loops that 0.1.8 did not end.

use std::time::Duration;

use polylock::{ErrorKind, recipes::Election};
use tokio::runtime::Builder;

#[test]
fn a_wait_ends_although_the_runtime_that_opened_the_locks_is_idle() {
    let [idle, caller] = [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
    let lock = idle.block_on(polylock::connect("memory:")).unwrap().lock("a").unwrap();
    let _held = caller.block_on(lock.acquire()).unwrap();
    assert!(caller.block_on(lock.acquire_within(Duration::from_millis(20))).unwrap().is_none());
}

#[tokio::test]
async fn close_ends_the_observer_of_an_election() {
    let locks = polylock::connect("memory:").await.unwrap();
    let mut observer = Election::new(locks.lock("leader").unwrap()).observe();
    locks.close(Duration::ZERO).await;
    assert_eq!(observer.next().await.unwrap_err().kind(), ErrorKind::Closed);
}
