//! No password is ever logged.

use lock_conformance::support::passed_alone;
use lock_core::{
    ErrorKind, Locks,
    backend::{Backend, Url},
};
use lock_zookeeper::{DRIVER, ZookeeperBackend};

use crate::support::{Ensemble, TIMEOUT, claim};

/// The password as text, and as a list of its bytes.
const SECRETS: [&str; 2] = ["s3cr3t", "115, 51, 99, 114, 51, 116"];

#[tokio::test]
async fn no_secret_is_shown_by_debug_errors_or_logs() {
    if passed_alone() {
        return;
    }
    let (log, _logging) = crate::support::log();
    let server = Ensemble::start(1);
    let mut shown = String::new();
    let right = server.options().user("me").password("s3cr3t").connect_timeout(TIMEOUT);
    let backend = ZookeeperBackend::connect(right.clone()).await.unwrap();
    shown += &format!("{right:?} {backend:?}");
    let ours = claim("a");
    shown += &format!("{:?}", backend.acquire(&ours).await.unwrap());
    shown += &format!("{:?}", backend.acquire(&claim("a").queued(true)).await.unwrap());
    shown += &format!("{:?}", backend.renew(&ours).await.unwrap());
    shown += &format!("{:?}", backend.release(&ours).await.unwrap());
    let locks = Locks::new(backend).unwrap();
    locks.lock("b").unwrap().acquire().await.unwrap().release().await.unwrap();

    // Errors must not show a wrong password either.
    let wrong = server.options().user("me").password("wrong-s3cr3t").connect_timeout(TIMEOUT);
    let servers = server.servers().join(",");
    let url = format!("zookeeper://me:wrong-s3cr3t@{servers}/locks?connect_timeout=30s");
    for error in [
        ZookeeperBackend::connect(wrong).await.map(drop).unwrap_err(),
        (DRIVER.connect)(Url::parse(&url).unwrap()).await.map(drop).unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        let mut cause: Option<&dyn std::error::Error> = Some(&error);
        while let Some(error) = cause {
            shown += &format!("{error} {error:?}");
            cause = error.source();
        }
    }
    locks.close(TIMEOUT).await;

    let log = log.text();
    // Check that the log includes the driver's requests, which could reveal the password.
    assert!(log.contains("DEBUG") && log.contains("zookeeper_client") && log.contains("/locks/b"), "{log}");
    for secret in SECRETS {
        assert!(!log.contains(secret), "{log}");
        assert!(!shown.contains(secret), "{shown}");
    }
}
