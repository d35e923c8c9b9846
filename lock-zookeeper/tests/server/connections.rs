//! Servers that answer late or not at all.

use std::{net::TcpListener, time::Duration};

use lock_conformance::{
    Distance,
    relay::Relay,
    support::{abandon, passed_alone, until},
};
use lock_core::backend::{Backend, Shares};
use lock_zookeeper::ZookeeperBackend;
use tokio::{task::JoinSet, time::timeout};
use zookeeper_client::{Acls, CreateMode};

use crate::support::{Ensemble, TIMEOUT, busy, held, log, long_claim, options, until_children};

/// The release is given up before any answer arrives, and is not repeated.
#[tokio::test]
async fn a_release_that_is_given_up_deletes_the_node_of_an_unanswered_acquire() {
    let server = Ensemble::start(1);
    let (relay, admin) = (Relay::to(server.servers().remove(0)).await, server.admin().await);
    admin.mkdir("/locks/a", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let backend = ZookeeperBackend::connect(options([relay.address.clone()])).await.unwrap();
    // Acquire another lock first, so that the session is open before the answers are held back.
    held(&backend, &long_claim("b")).await;
    relay.hold_answers(true);
    let ours = long_claim("a");
    abandon(backend.acquire(&ours));
    until_children(&admin, "/locks/a", 1).await;
    abandon(backend.release(&ours));
    relay.hold_answers(false);
    until_children(&admin, "/locks/a", 0).await;
}

/// A release makes the waiter list the queue, but the connection that it uses is never going to answer.
#[tokio::test]
async fn a_waiter_that_lists_the_queue_during_an_outage_is_woken_afterwards() {
    if passed_alone() {
        return;
    }
    let (server, (log, _guards)) = (Ensemble::start(1), log());
    let (backend, mut notifications) = (server.backend().await, Vec::new());
    for (name, shares) in [("mutex", Shares::ALL), ("semaphore", Shares::permit_of(2).unwrap())] {
        let [first, second, third] = [(); 3].map(|()| long_claim(name).queued(true).sharing(shares));
        held(&backend, &first).await;
        backend.acquire(&second).await.unwrap();
        notifications.push((name, busy(&backend, &third).await.notification.unwrap()));
        backend.release(&first).await.unwrap();
    }
    server.kill(0);
    until("the client gives up its connection", || log.text().contains("could not reconnect")).await;
    for (_, notification) in &mut notifications {
        abandon(notification);
    }
    server.restart(0);
    for (name, notification) in notifications {
        let grant = timeout(TIMEOUT, notification).await.expect(name);
        assert!(grant.is_none(), "{name}");
    }
}

/// Two of three servers accept connections and answer nothing. Each client begins with a random server.
#[tokio::test]
async fn every_server_is_tried() {
    let server = Ensemble::start(1);
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = silent.iter().map(|listener| listener.local_addr().unwrap().to_string());
    let options = options(silent.chain(server.servers())).connect_timeout(Duration::from_secs(3));
    let clients: JoinSet<_> = (0..20).map(|_| ZookeeperBackend::connect(options.clone())).collect();
    for connected in clients.join_all().await {
        connected.unwrap();
    }
}

/// The error also mentions `secureClientPort`, because a build without TLS cannot detect that it has reached a TLS
/// port.
#[tokio::test]
async fn a_server_that_closes_connections_is_named() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = options([listener.local_addr().unwrap().to_string()]);
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let error = ZookeeperBackend::connect(options).await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("`secureClientPort`"), "{error}");
}

/// The reset can reach a client before or after its `connect` returns, so many clients try.
#[tokio::test]
async fn every_client_beyond_the_connection_limit_is_told_of_that_limit() {
    let server = Ensemble::configured(1, "maxClientCnxns=1\n");
    let (_only, options) = (server.backend().await, server.options());
    let clients: JoinSet<_> = (0..20).map(|_| ZookeeperBackend::connect(options.clone())).collect();
    for refused in clients.join_all().await {
        let error = refused.unwrap_err();
        assert!(error.to_string().contains("`maxClientCnxns`"), "{error:?}");
    }
}

/// Creating the nodes of this path one after the other would take longer than the timeout.
#[tokio::test]
async fn a_long_path_is_created_at_a_distance() {
    let server = Ensemble::start(1);
    let distance = Distance::to(server.servers()[0].parse().unwrap(), Duration::from_millis(180)).unwrap();
    let options = options([distance.address().to_string()]).root(&"/a".repeat(20)).unwrap();
    ZookeeperBackend::connect(options).await.unwrap();
}
