//! Tests when connections are opened, kept and closed.

use std::sync::Arc;

use lock_conformance::{
    servers::Postgres,
    support::{TIMEOUT, busy, held, until, until_answered},
};
use lock_core::backend::{Backend, Renewal};
use lock_postgres::PostgresBackend;
use sqlx::{Connection, PgConnection};
use tokio::task::JoinSet;

use crate::{
    late_answers::LateRelay,
    support::{backend, claim, options, url},
};

const SESSIONS: &str = "FROM pg_stat_activity WHERE usename = 'locks'";

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_renews_although_no_connection_is_left() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, ours) = (backend(server, "polylock").await, claim("a"));
    let mut other = PgConnection::connect(&url(server)).await.unwrap();
    backend.ready(&ours.name).await.unwrap();
    held(&backend, &ours).await;
    server.sql("ALTER ROLE locks CONNECTION LIMIT 0").unwrap();
    // A renewal that fails keeps its connection, too.
    sqlx::raw_sql("BEGIN; SELECT FROM polylock.locks FOR UPDATE").execute(&mut other).await.unwrap();
    backend.renew(&ours).await.unwrap_err();
    sqlx::raw_sql("ROLLBACK").execute(&mut other).await.unwrap();
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));

    backend.close().await;
    server.sql("ALTER ROLE locks CONNECTION LIMIT 2").unwrap();
    until("only the other connection", || {
        server.sql(&format!("SELECT count(*) {SESSIONS}")).unwrap() == "1\n"
    })
    .await;
    let error = backend.ready(&ours.name).await.expect_err("a lock could be acquired, but not renewed");
    assert!(error.to_string().contains("allow more connections"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_closed_gracefully() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, ours) = (backend(server, "polylock").await, claim("a"));
    for _ in 0..2 {
        held(&backend, &ours).await;
        until_answered(|| backend.renew(&ours)).await;
        let _notification = busy(&backend, &claim("a")).await.notification.expect("a listener");
        backend.close().await;
        until("no connection", || server.sql(&format!("SELECT count(*) {SESSIONS}")).unwrap() == "0\n").await;
    }
    assert_eq!(server.sql("SELECT sum(sessions_abandoned) FROM pg_stat_database").unwrap(), "0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_follows_a_late_answer_on_its_connection() {
    let server = &Postgres::start(&[]).unwrap();
    let relay = LateRelay::to(server.address().to_string()).await;
    let options = options(server, "locks", "polylock").port(relay.port()).connect_timeout(TIMEOUT);
    let (backend, ours) = (PostgresBackend::connect(options).await.unwrap(), claim("a"));
    let is_held = || server.sql("SELECT count(owner) FROM polylock.locks").unwrap() == "1\n";
    relay.a_release_follows_a_late_answer(&backend, &ours, is_held).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_grows_again_after_logins_were_forbidden_for_a_moment() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = Arc::new(backend(server, "polylock").await);
    server.sql("ALTER ROLE locks NOLOGIN").unwrap();
    backend.server_info().await.expect_err("this request needs a new connection");
    server.sql("ALTER ROLE locks LOGIN").unwrap();
    let mut readers = JoinSet::new();
    for backend in std::iter::repeat_n(backend, 4) {
        readers.spawn(async move { while backend.status(&claim("a").name).await.is_ok() {} });
    }
    until("more connections", || server.sql(&format!("SELECT count(*) > 2 {SESSIONS}")).unwrap() == "t\n")
        .await;
}
