//! Tests when connections are opened, kept and closed.

use lock_conformance::relay::Relay;
use lock_core::backend::{Backend, Claim, Renewal, Shares};
use lock_mysql::MysqlBackend;

use crate::{
    late_answers::LateRelay,
    support::{Kind, Server, TIMEOUT, claim, connect, held, lasting, subscribed, until, until_answered},
};

on_both!(a_holder_renews_although_no_connection_is_left);
async fn a_holder_renews_although_no_connection_is_left(kind: Kind) {
    let server = Server::start(kind, &[]);
    // Set the limit before connecting, because the server counts only the connections of users who have a limit.
    server.sql("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS 2");
    let (backend, mut ours) = (server.backend().await, claim("a"));
    ours.lease = 4 * TIMEOUT;
    backend.ready(&ours.name).await.unwrap();
    held(&backend, &ours).await;
    server.sql("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS 1");
    // A renewal that fails keeps its connection, too.
    let row_lock = server.lock_row("a").await;
    backend.renew(&ours).await.unwrap_err();
    row_lock.release();
    assert!(matches!(until_answered(|| backend.renew(&ours)).await, Renewal::Kept(_)));

    backend.close().await;
    until("no connection", || server.connections() == 0).await;
    let error = backend.ready(&ours.name).await.expect_err("a lock could be acquired, but not renewed");
    assert!(error.to_string().contains("more connections"), "{error}");
}

on_both!(connections_are_closed_gracefully);
async fn connections_are_closed_gracefully(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (backend, mut ours) = (server.backend().await, claim("a"));
    ours.lease = 4 * TIMEOUT;
    let before = server.status("Aborted_clients");
    for _ in 0..2 {
        held(&backend, &ours).await;
        until_answered(|| backend.renew(&ours)).await;
        let _notification = subscribed(&backend, &claim("a")).await;
        until("the listener", || server.listeners() == 1).await;
        backend.close().await;
        until("no connection", || server.connections() == 0).await;
    }
    assert_eq!(server.status("Aborted_clients"), before);
}

on_both!(a_release_follows_a_late_answer_on_its_connection);
async fn a_release_follows_a_late_answer_on_its_connection(kind: Kind) {
    let server = Server::start(kind, &[]);
    let relay = LateRelay::to(format!("127.0.0.1:{}", server.port)).await;
    let backend =
        MysqlBackend::connect(server.options().port(relay.port()).connect_timeout(TIMEOUT)).await.unwrap();
    // Use the lock once beforehand, so that its row exists and the statement is prepared.
    let (first, mut ours) = (claim("a"), claim("a"));
    ours.lease = 4 * TIMEOUT;
    held(&backend, &first).await;
    backend.release(&first).await.unwrap();
    let is_held = || server.sql("SELECT COUNT(owner) FROM polylock").trim() == "1";
    relay.a_release_follows_a_late_answer(&backend, &ours, is_held).await;
}

on_both!(a_release_with_a_late_answer_is_one_request);
async fn a_release_with_a_late_answer_is_one_request(kind: Kind) {
    release_with_a_late_answer(kind, lasting("a"), "polylock", "Com_update").await;
}

on_both!(a_release_of_shares_with_a_late_answer_is_one_request);
async fn a_release_of_shares_with_a_late_answer_is_one_request(kind: Kind) {
    release_with_a_late_answer(kind, lasting("a").sharing(Shares::ONE), "polylock_share", "Com_commit").await;
}

/// Checks that a release and its retry together raise the server's `counter` of statements by one.
async fn release_with_a_late_answer(kind: Kind, ours: Claim, table: &str, counter: &str) {
    let server = Server::start(kind, &[]);
    server.sql("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS 2");
    let relay = Relay::to(format!("127.0.0.1:{}", server.port)).await;
    let url = format!("mysql://locks:s3cr3t@{}/app?tls=off&connect_timeout=30", relay.address);
    let backend = connect(&url).await.unwrap();
    held(&backend, &ours).await;
    let before = server.status(counter);
    relay.hold_answers(true);
    let is_free = || server.sql(&format!("SELECT COUNT(owner) FROM {table}")).trim() == "0";
    tokio::select! {
        answer = backend.release(&ours) => panic!("{answer:?}"),
        () = until("the lock is free", is_free) => {}
    }
    relay.hold_answers(false);
    until_answered(|| backend.release(&ours)).await;
    assert_eq!(server.status(counter), before + 1);
}
