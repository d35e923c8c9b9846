use std::time::Duration;

use lock_conformance::{Server, servers::Minio};
use lock_core::{
    ErrorKind, Name,
    backend::{Backend, Release, Renewal},
};

use crate::support::{LONG, claim, connect, key, tap, try_acquire};

#[tokio::test]
async fn a_single_try_of_a_new_client_takes_over_only_from_a_dead_holder() {
    let server = Minio::start().unwrap();
    let (url, lease) = (server.fresh_url(), Duration::from_secs(1));
    let holder = connect(&url).await.unwrap();
    let first = try_acquire(&holder, &claim("dead", lease)).await.unwrap();
    try_acquire(&holder, &claim("living", LONG)).await.unwrap();
    tokio::time::sleep(lease + holder.guarantees().expiry_lag).await;

    let next = connect(&url).await.unwrap();
    assert!(try_acquire(&next, &claim("dead", LONG)).await.unwrap().token > first.token);
    assert!(try_acquire(&next, &claim("living", lease)).await.is_none());
}

#[tokio::test]
async fn each_step_costs_the_requests_that_the_readme_lists() {
    let server = Minio::start().unwrap();
    let (address, methods) = tap(server.wire().unwrap());
    let sent = || std::mem::take(&mut *methods.lock()).join(" ");
    let pair = async || {
        let (backend, claim) = (connect(&server.url(Some(address))).await.unwrap(), claim("a", LONG));
        let connecting = sent();
        try_acquire(&backend, &claim).await.unwrap();
        assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
        (backend, [connecting, sent()])
    };
    assert_eq!(pair().await.1, ["PUT PUT PUT GET PUT GET", "GET PUT PUT PUT"]);
    let (backend, again) = pair().await;
    // The second sequence includes the probe's successful write, which is repeated after a minute.
    assert!(
        ["PUT PUT GET GET", "PUT PUT GET PUT GET"].contains(&&*again[0]) && again[1] == "GET PUT PUT",
        "{again:?}"
    );

    let held = claim("a", LONG);
    try_acquire(&backend, &held).await.unwrap();
    sent();
    assert!(matches!(backend.renew(&held).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(sent(), "GET PUT");
    assert!(try_acquire(&backend, &claim("a", LONG)).await.is_none());
    assert_eq!(sent(), "GET");
}

/// MinIO closes the connection after each of the probe's writes.
#[tokio::test]
async fn a_refused_write_does_not_break_the_next_request() {
    let server = Minio::start().unwrap();
    for _ in 0..30 {
        connect(&server.url(None)).await.unwrap().status(&Name::new("a").unwrap()).await.unwrap();
    }
}

#[tokio::test]
async fn a_foreign_object_is_left_alone() {
    let server = Minio::start().unwrap();
    let (backend, key) = (connect(&server.url(None)).await.unwrap(), key(&server, "a"));
    server.command(&["PUT", "suite/notes.txt", "not a lock"]).unwrap();
    assert_eq!(backend.names("").await.unwrap(), []);
    server.command(&["PUT", &key, "not a lock"]).unwrap();
    let error = backend.acquire(&claim("a", LONG)).await.map(drop).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ForeignData, "{error}");
    assert_eq!(server.command(&["GET", &key]).unwrap(), "not a lock");
}
