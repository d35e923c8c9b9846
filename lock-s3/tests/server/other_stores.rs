//! A relay in front of MinIO imitates the behaviour of other stores.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use lock_conformance::{Server, servers::Minio};
use lock_core::backend::{Backend, Release, Renewal};

use crate::support::{LONG, claim, connect, refusal, relay, try_acquire};

/// Some versions of Ceph, and DigitalOcean Spaces, refuse a quoted ETag in `If-Match`.
#[tokio::test]
async fn locks_work_on_a_store_that_refuses_an_etag_in_quotes() {
    let server = Minio::start().unwrap();
    let rule = |request: &str| request.contains("\nif-match: \"").then(|| refusal(412, "PreconditionFailed"));
    let url = server.url(Some(relay(server.wire().unwrap(), rule)));
    // The second client learns the quoting from the probe object that the first client has written.
    let clients = [connect(&url).await.unwrap(), connect(&url).await.unwrap()];
    for (holder, other) in [(&clients[0], &clients[1]), (&clients[1], &clients[0])] {
        let held = claim("a", LONG);
        try_acquire(holder, &held).await.unwrap();
        assert!(matches!(holder.renew(&held).await.unwrap(), Renewal::Kept(_)));
        assert!(try_acquire(other, &claim("a", LONG)).await.is_none());
        assert_eq!(holder.release(&held).await.unwrap(), Release::Removed);
    }
}

#[tokio::test]
async fn the_probe_passes_although_each_of_its_requests_fails_once() {
    let (server, requests) = (Minio::start().unwrap(), AtomicUsize::new(0));
    let rule = move |_: &str| match requests.fetch_add(1, SeqCst) % 6 {
        0 => Some(refusal(503, "SlowDown")),
        2 => Some(refusal(500, "InternalError")),
        4 => Some(refusal(429, "TooManyRequests")),
        _ => None,
    };
    let backend = connect(&server.url(Some(relay(server.wire().unwrap(), rule)))).await.unwrap();
    assert_eq!(backend.names("").await.unwrap(), []);
}
