//! Recent versions of etcd require a login for keep-alives, which `etcd grpc-proxy` does not send. After six seconds, the
//! proxy answers with the time that the lease has left.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{
    Locks,
    backend::{Backend, Renewal},
};

use crate::support::{Server, claim_for, connect, held};

/// Starts a member that requires a login, and a proxy in front of it.
fn member_and_proxy() -> (Server, Server) {
    let member = Server::newest();
    let proxy = member.proxy();
    member.control(&["user", "add", "root:dummy"]);
    member.control(&["user", "grant-role", "root", "root"]);
    member.control(&["auth", "enable"]);
    (member, proxy)
}

async fn log_in(server: &Server) -> Box<dyn Backend> {
    connect(&format!("etcd://root:dummy@{}?connect_timeout=30s", server.address())).await.unwrap()
}

#[tokio::test]
async fn an_unconfirmed_renewal_neither_extends_nor_ends_a_claim() {
    let (member, proxy) = member_and_proxy();
    let (direct, proxied) = (log_in(&member).await, log_in(&proxy).await);
    let claims: Vec<_> = (0..8).map(|i| claim_for(&format!("n{i}"), Duration::from_secs(500))).collect();
    // The proxied client has to adopt the first claim, and renews the others alone or in a batch.
    held(&direct, &claims[0]).await;
    for claim in &claims[1..] {
        held(&proxied, claim).await;
    }
    for renewal in join_all(claims.iter().map(|claim| proxied.renew(claim))).await {
        let error = renewal.unwrap_err();
        assert!(error.is_transient() && error.to_string().contains("grpc-proxy"), "{error}");
    }
    for claim in &claims {
        assert!(matches!(direct.renew(claim).await, Ok(Renewal::Kept(_))));
    }
}

#[tokio::test]
async fn a_holder_behind_the_proxy_stops_before_another_client_gets_its_lock() {
    let (member, proxy) = member_and_proxy();
    let lock_on = async |server| Locks::new(log_in(server).await).unwrap().lock("a").unwrap();
    let first = lock_on(&proxy).await.acquire().await.unwrap();
    let second = lock_on(&member).await.acquire_within(Duration::from_secs(120)).await;
    assert!(second.is_ok(), "the proxy has renewed the lease, so this etcd does not have the fault");
    assert!(!first.is_held(), "the lock has two holders");
}
