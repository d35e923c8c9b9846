//! Ceph lets several conditional writes succeed if the bucket has versioning. A relay makes MinIO look like Ceph.

use lock_conformance::{Server, servers::Minio, support::held};
use lock_core::{ErrorKind, backend::Backend};

use crate::support::{LONG, assert_says, claim, connect, editing_relay, refusal, stub_with_headers};

/// Returns one URL whose answers name Ceph in `Server`, and one where a proxy has replaced that header.
fn as_ceph(server: &Minio) -> [String; 2] {
    let named = |_: &str, answer: String| answer.replacen("Server: MinIO", "Server: Ceph Object Gateway", 1);
    let behind_a_proxy = |request: &str, answer: String| {
        let own = if request.starts_with("GET") { "\r\nx-rgw-object-type: Normal" } else { "" };
        answer.replacen("Server: MinIO", &format!("Server: nginx{own}"), 1)
    };
    let address = server.wire().unwrap();
    [editing_relay(address, named), editing_relay(address, behind_a_proxy)].map(|it| server.url(Some(it)))
}

fn set_versioning(server: &Minio, status: &str) {
    let setting = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    server.command(&["PUT", "?versioning=", &setting]).unwrap();
}

#[tokio::test]
async fn a_bucket_in_use_is_refused_while_it_has_versioning() {
    for way in 0..2 {
        let server = Minio::start().unwrap();
        let url = &as_ceph(&server)[way];
        connect(url).await.unwrap();
        // Remove the proof, as if it were too old. The object then still has no version.
        server.command(&["PUT", "suite/polylock-probe", "{}"]).unwrap();
        set_versioning(&server, "Enabled");
        // The second attempt finds the fresh proof of the first.
        for _ in 0..2 {
            assert_says(&connect(url).await.unwrap_err(), ErrorKind::Unsupported, "Ceph");
        }
        connect(&server.url(None)).await.expect("versioning is safe on other stores");
        set_versioning(&server, "Suspended");
        connect(url).await.expect("the write has no version, although the object that it replaces has one");
    }
}

/// Ceph 20 does this once versioning is suspended.
#[tokio::test]
async fn a_versioned_object_that_refuses_every_condition_gets_the_same_advice() {
    let stuck = |request: &str| {
        if request.starts_with("get") { (200, "{}".into()) } else { refusal(412, "PreconditionFailed") }
    };
    let url = stub_with_headers("Server: Ceph Object Gateway\r\nx-amz-version-id: S6348", stuck);
    assert_says(&connect(&url).await.unwrap_err(), ErrorKind::Unsupported, "never had versioning");

    let server = Minio::start().unwrap();
    let released = claim("a", LONG);
    let direct = connect(&server.url(None)).await.unwrap();
    held(&direct, &released).await;
    direct.release(&released).await.unwrap();
    let only_the_lock =
        editing_relay(server.wire().unwrap(), |request, answer| match request.split_once(' ') {
            Some((_, rest)) if rest.contains("polylock-probe") || rest.starts_with("/minio") => answer,
            Some(("GET", _)) => {
                answer.replacen("Server: MinIO", "Server: Ceph Object Gateway\r\nx-amz-version-id: S6348", 1)
            }
            _ => answer.replacen("200 OK", "412 Precondition Failed", 1),
        });
    let backend = connect(&server.url(Some(only_the_lock))).await.unwrap();
    let error = backend.acquire(&claim("a", LONG)).await.unwrap_err();
    assert_says(&error, ErrorKind::Unsupported, "never had versioning");
}
