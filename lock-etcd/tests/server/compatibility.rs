//! Tests compatibility with other etcd versions, proxies and earlier releases.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use lock_core::backend::{Backend, Release, Shares};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
};

use crate::support::{Relay, Server, busy, claim, connect, held, soon};

/// Earlier releases treat `app` and `app/` as different prefixes, so the keys of both must stay unchanged.
#[tokio::test]
async fn a_final_slash_must_be_encoded_and_then_keeps_its_keys() {
    let server = Server::start(&[]);
    let mut admin = server.admin().await;
    let url = |path| format!("{}/{path}?connect_timeout=30s", server.url());
    let error =
        lock_etcd::EtcdOptions::from_url(lock_core::backend::Url::parse(&url("app/")).unwrap()).unwrap_err();
    assert!(error.to_string().contains("%2F"), "{error}");
    for (path, prefix) in [("app", "app"), ("app%2F", "app/")] {
        let backend = connect(&url(path)).await.unwrap();
        held(&backend, &claim("a")).await;
        assert_eq!(admin.get(format!("{prefix}/polylock/a/uncontended"), None).await.unwrap().count(), 1);
    }
}

/// The proxy numbers the watches itself. Each of two locks must get the events of its own queue.
#[tokio::test]
async fn waiters_behind_the_grpc_proxy_are_notified() {
    let server = Server::start(&[]);
    let proxy = server.proxy();
    let (backend, other) = (proxy.backend().await, proxy.backend().await);
    let mut locks = Vec::new();
    for name in ["a", "b"] {
        let (holder, waiter) = (claim(name), claim(name));
        held(&backend, &holder).await;
        let notification = soon("an answer", busy(&other, &waiter)).await.notification;
        locks.push((holder, waiter, notification.expect("a notification")));
    }
    for (holder, waiter, notification) in locks {
        busy(&other, &waiter).await;
        assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
        soon("a notification", notification).await;
        held(&other, &waiter).await;
    }
}

/// With `keys_only`, etcd 3.7 omits the leases, and the backend reports a key without a lease as an error.
#[tokio::test]
async fn no_lease_is_read_with_keys_only() {
    let server = Server::start(&[]);
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    let relay =
        Relay::through(server.address(), move |from, to| count_keys_only(from, to, counted.clone())).await;
    let url = format!("etcd://{}?connect_timeout=30s", relay.address);
    let backend = connect(&url).await.unwrap();
    let reader = claim("a").sharing(Shares::ONE);
    held(&backend, &reader).await;
    held(&backend, &claim("a").sharing(Shares::ONE).queued(false)).await;
    busy(&backend, &claim("a")).await;
    lock_etcd::scratch(&url).unwrap().remove().await.unwrap();
    assert_eq!(reads.load(Relaxed), 0);
    // Listing the locks needs no leases and does use `keys_only`, which proves that the relay detects the field.
    backend.names("").await.unwrap();
    assert_eq!(reads.load(Relaxed), 1);
}

/// Forwards the frames of HTTP/2, and counts the requests that have the field `keys_only`.
async fn count_keys_only(
    mut client: OwnedReadHalf,
    mut server: OwnedWriteHalf,
    reads: Arc<AtomicUsize>,
) -> io::Result<()> {
    const DATA: u8 = 0;
    /// The protobuf encoding of `keys_only = true`, which is field 8. No key or value in these tests has these bytes.
    const KEYS_ONLY: [u8; 2] = [8 << 3, 1];
    /// The protobuf tag of the key, which is the first field of a read request.
    const KEY: u8 = 1 << 3 | 2;
    let mut preface = [0; 24];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await?;
        let mut body = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        client.read_exact(&mut body).await?;
        // Skip the five-byte header of the gRPC message.
        let is_read = head[3] == DATA && matches!(body.get(5..8), Some([KEY, _, b'p']));
        if is_read && body.windows(2).any(|field| field == KEYS_ONLY) {
            reads.fetch_add(1, Relaxed);
        }
        server.write_all(&[&head[..], &body].concat()).await?;
    }
}
