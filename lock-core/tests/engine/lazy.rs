//! Tests clients that connect at their first request.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use lock_core::{
    __private::unless_busy, Error, ErrorKind, Locks, Options, Result, backend::connecting,
    guarantees::Promise, memory::Memory,
};
use tokio_util::sync::CancellationToken;

use crate::support::{millis, secs};

/// Returns lazy locks and a counter of their connection attempts. `attempt` receives the number of earlier attempts.
fn lazy<F>(options: Options, attempt: impl Fn(u32) -> F + Send + Sync + 'static) -> (Locks, Arc<AtomicU32>)
where
    F: Future<Output = Result<Memory>> + Send + 'static,
{
    let attempts = Arc::<AtomicU32>::default();
    let counter = attempts.clone();
    (Locks::lazy(move || connecting(attempt(counter.fetch_add(1, SeqCst))), options).unwrap(), attempts)
}

fn long_timeout() -> Options {
    Options::default().with_request_timeout(secs(60))
}

#[tokio::test]
async fn no_failure_to_connect_is_final() {
    let (locks, attempts) = lazy(long_timeout(), async |earlier| match earlier {
        0 => Err(Error::new(ErrorKind::Denied, "wrong password")),
        1 => panic!("a bug in the driver"),
        2..5 => Err(Error::new(ErrorKind::Unavailable, "the server is down")),
        _ => Ok(Memory::new()),
    });
    let lock = locks.lock("a").unwrap().shared();
    assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::Denied);
    assert!(lock.status().await.is_err());
    assert!(unless_busy(lock.try_acquire().await).unwrap_err().is_transient());
    lock.acquire().await.unwrap().release().await.unwrap();
    assert_eq!(attempts.load(SeqCst), 6);
}

#[tokio::test]
async fn requests_share_an_attempt_that_outlives_their_timeout() {
    let answer = CancellationToken::new();
    let answered = answer.clone();
    let (locks, attempts) = lazy(Options::default().with_request_timeout(millis(10)), move |_| {
        let answered = answered.clone();
        async move {
            answered.cancelled().await;
            Ok(Memory::new())
        }
    });
    for name in ["a", "b"] {
        assert_eq!(
            unless_busy(locks.lock(name).unwrap().try_acquire().await).unwrap_err().kind(),
            ErrorKind::Timeout
        );
    }
    answer.cancel();
    locks.ensure_connected().await.unwrap();
    assert_eq!(attempts.load(SeqCst), 1);
}

#[tokio::test]
async fn nothing_is_guaranteed_before_the_first_connection() {
    let (locks, _) = lazy(long_timeout(), async |_| Ok(Memory::new()));
    assert!(!locks.guarantees().meets(Promise::Fifo));
    let error = locks.clone().require([Promise::Fifo]).unwrap_err();
    assert!(error.to_string().contains("ensure_connected"), "{error}");
    locks.ensure_connected().await.unwrap();
    locks.require([Promise::Fifo]).unwrap();
}

#[tokio::test]
async fn a_copier_connects_before_it_decides_whether_to_scan() {
    let (locks, attempts) = lazy(long_timeout(), async |_| Ok(Memory::new()));
    locks.copier(&[]).await.unwrap();
    assert_eq!(attempts.load(SeqCst), 1);
}

#[tokio::test]
async fn closing_does_not_connect() {
    let (locks, attempts) = lazy(long_timeout(), async |_| Ok(Memory::new()));
    assert!(locks.close(secs(1)).await.is_empty());
    assert_eq!(locks.ensure_connected().await.unwrap_err().kind(), ErrorKind::Closed);
    assert_eq!(attempts.load(SeqCst), 0);
}
