//! Tests `Lock::run_within`.

use std::{future::pending, rc::Rc};

use lock_core::{Error, ErrorKind, Result};

use crate::support::{
    World,
    faulty::{Injection, RequestKind},
    secs,
};

#[tokio::test(start_paused = true)]
async fn the_lock_is_held_during_the_work_and_released_whatever_the_result() {
    for result in [Ok(Rc::new(7)), Err(ErrorKind::InvalidInput)] {
        let (locks, script) = World::new().client();
        let lock = locks.lock("a").unwrap();
        let ran = lock.run_within(secs(1), async |guard| {
            assert_eq!(lock.status().await?.holders[0].token, Some(guard.fencing_token()));
            result.clone().map_err(|kind| Error::new(kind, "declined"))
        });
        assert_eq!(ran.await.map_err(|error| error.kind()), result);
        assert_eq!(script.calls(RequestKind::Release), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_lock_and_a_loss_are_errors() {
    let (locks, script) = World::new().client();
    let lock = locks.lock("a").unwrap();
    let guard = lock.acquire().await.unwrap();
    let busy: Result<()> = lock.run_within(secs(1), async |_| panic!("the lock is busy")).await;
    assert!(busy.unwrap_err().is_busy());
    drop(guard);
    script.always(RequestKind::Renew, Injection::Refuse);
    let lost: Result<()> = lock.run_within(secs(1), async |_| pending().await).await;
    assert_eq!(lost.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_does_not_turn_finished_work_into_an_error() {
    for fault in [Injection::Deny, Injection::Refuse, Injection::HangBefore] {
        let (locks, script) = World::new().client();
        script.always(RequestKind::Release, fault);
        assert_eq!(
            locks.lock("a").unwrap().run_within(secs(1), async |_| Ok::<_, Error>(7)).await.unwrap(),
            7
        );
    }
}
