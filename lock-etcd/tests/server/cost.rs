//! How many requests waiting needs. The server counts its gRPC messages.

use std::time::Duration;

use lock_conformance::support::until;
use lock_core::backend::{Backend, Renewal, Shares};

use crate::support::{Relay, Server, busy, claim_for, held, soon};

/// The default ttl.
const TTL: Duration = Duration::from_secs(30);

/// etcd's standard alert fires if more than 1 % of the requests of a method fail.
#[tokio::test]
async fn the_server_counts_renewals_as_successful() {
    let server = Server::start(&[]);
    let (backend, ours) = (server.backend().await, claim_for("a", TTL));
    held(&backend, &ours).await;
    for _ in 0..10 {
        backend.renew(&ours).await.unwrap();
    }
    let ended = |code| server.metric("grpc_server_handled_total", &["LeaseKeepAlive", code]);
    until("the end of all renewals", || ended("") == 10).await;
    assert_eq!(ended(r#"grpc_code="OK""#), 10);
}

/// A lock is released while its renewal is in flight.
#[tokio::test]
async fn the_server_counts_a_renewal_that_is_given_up_as_successful() {
    let server = Server::start(&[]);
    let relay = Relay::to(server.address()).await;
    let backend =
        crate::support::connect(&format!("etcd://{}?connect_timeout=30s", relay.address)).await.unwrap();
    let ours = claim_for("a", TTL * 10);
    held(&backend, &ours).await;
    relay.hold_answers(true);
    tokio::select! {
        renewal = backend.renew(&ours) => panic!("{renewal:?}"),
        () = until("the renewal's arrival", || server.messages_of("LeaseKeepAlive") == 1) => {}
    }
    relay.hold_answers(false);
    let ended = |code| server.metric("grpc_server_handled_total", &["LeaseKeepAlive", code]);
    until("the end of the renewal", || ended("") == 1).await;
    assert_eq!(ended(r#"grpc_code="OK""#), 1);
}

#[tokio::test]
async fn evicting_many_readers_does_not_read_the_queue_for_each() {
    let server = Server::start(&[]);
    let backend = server.backend().await;
    let readers = [(); 30].map(|()| claim_for("a", TTL * 10).sharing(Shares::ONE));
    for reader in &readers {
        held(&backend, reader).await;
    }
    let waiter = claim_for("a", TTL * 10);
    busy(&backend, &waiter).await;
    let (before, [first, ended, others @ ..]) = (server.messages_of("Range"), &readers);
    assert!(backend.evict(&first.name, first.owner).await.unwrap());
    backend.release(ended).await.unwrap();
    assert!(!backend.evict(&ended.name, ended.owner).await.unwrap());
    for reader in others {
        assert!(backend.evict(&reader.name, reader.owner).await.unwrap());
    }
    // Allow some extra reads, because opening or checking a connection also sends a read.
    let reads = server.messages_of("Range") - before;
    assert!(reads < 15, "{reads}");
    assert!(!backend.evict(&waiter.name, waiter.owner).await.unwrap());
    assert!(!backend.evict(&claim_for("b", TTL).name, first.owner).await.unwrap());
    assert_eq!(backend.renew(&others[27]).await.unwrap(), Renewal::Evicted);
}

/// The next claim holds the lock without a request, because its watch has reported the release.
#[tokio::test]
async fn a_hand_over_is_one_request() {
    let server = Server::start(&[]);
    let (one, other) = (server.backend().await, server.backend().await);
    let mut requests = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let (first, second) = (claim_for(name, TTL * 4), claim_for(name, TTL * 4));
        held(&one, &first).await;
        let answer = busy(&other, &second).await;
        let before = server.messages();
        one.release(&first).await.unwrap();
        soon("a notification", answer.notification.unwrap()).await;
        held(&other, &second).await;
        requests.push(server.messages() - before);
    }
    // Use the smallest count, because the server also counts the occasional request that opens or checks a connection,
    // or ends a watch.
    assert_eq!(requests.iter().min(), Some(&1), "{requests:?}");
}
