//! Tests that concurrent acquires and releases of many locks share statements.

use futures_util::future::join_all;
use lock_conformance::{servers::Postgres, support::TIMEOUT};
use lock_core::{ErrorKind, backend::Backend};
use lock_postgres::{PostgresBackend, PostgresOptions};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::{
    lock_batches::{self, LOCKS, acquire_all, at_once, claims, release_all},
    locked_rows,
    support::{options, url},
};

/// Connects with a long timeout, because many requests open their connections at the same time.
async fn backend(server: &Postgres, user: &str) -> PostgresBackend {
    PostgresBackend::connect(options(server, user, "polylock").connect_timeout(TIMEOUT)).await.unwrap()
}

#[tokio::test]
async fn many_locks_take_few_transactions() {
    let server = &Postgres::start(&[]).unwrap();
    let number = |query| server.sql(query).unwrap().trim().parse::<u32>().unwrap();
    let backend = backend(server, "locks").await;
    at_once(server, acquire_all(&backend, &claims("new"))).await;
    let used = number("SELECT count(DISTINCT xmin::text) FROM polylock.locks");
    assert!(used < LOCKS as u32 / 2, "{used} transactions have created {LOCKS} rows");
    lock_batches::many_locks_take_few_writes(server, &backend, || number("SELECT txid_current()")).await;
}

#[tokio::test]
async fn a_lock_with_trouble_harms_no_other_in_its_batch() {
    let server = &Postgres::start(&[]).unwrap();
    let backends = [&backend(server, "locks").await, &backend(server, "locks").await];
    let expire = |name: &str| {
        server.sql(&format!("UPDATE polylock.locks SET deadline = now() WHERE name = '{name}'")).unwrap();
    };
    let lock_row = async |name: &str| {
        let mut other = PgConnection::connect(&url(server)).await.unwrap();
        let lock = format!("BEGIN; SELECT FROM polylock.locks WHERE name = '{name}' FOR UPDATE");
        sqlx::raw_sql(AssertSqlSafe(lock)).execute(&mut other).await.unwrap();
        other
    };
    lock_batches::a_lock_with_trouble_harms_no_other(backends, expire, lock_row).await;

    // Locks must also work for a user who may call the procedures, but lacks the table privileges that a batch needs.
    let grants = "SET password_encryption = md5; CREATE ROLE guest LOGIN PASSWORD 'secret';
        GRANT USAGE ON SCHEMA polylock TO guest;
        ALTER PROCEDURE polylock.acquire SECURITY DEFINER;
        ALTER PROCEDURE polylock.release SECURITY DEFINER";
    server.sql(grants).unwrap();
    let guest = backend(server, "guest").await;
    let ours = claims("guest");
    acquire_all(&guest, &ours).await;
    release_all(&guest, &ours).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_rows_cost_no_other_lock() {
    with_locked_rows(2).await;
}

mod full {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: run `cargo xtask test --full`"]
    async fn many_locked_rows_cost_no_other_lock() {
        super::with_locked_rows(10).await;
    }
}

async fn with_locked_rows(connections: u16) {
    let server = &Postgres::start(&[]).unwrap();
    let options = options(server, "locks", "polylock").connections(connections.into()).unwrap();
    let backend = PostgresBackend::connect(options.connect_timeout(TIMEOUT)).await.unwrap();
    let lock_rows = async || {
        let mut other = PgConnection::connect(&url(server)).await.unwrap();
        let lock = "BEGIN; SELECT FROM polylock.locks WHERE name LIKE 'locked%' FOR UPDATE";
        sqlx::raw_sql(lock).execute(&mut other).await.unwrap();
        other
    };
    let unlock = async |other: PgConnection| other.close().await.unwrap();
    locked_rows::locked_rows_cost_no_other_lock(backend, connections.into(), lock_rows, unlock).await;
}

#[tokio::test]
async fn a_refused_name_costs_no_connection_and_no_later_batch() {
    let server = &Postgres::start(&[]).unwrap();
    let number = |query| server.sql(query).unwrap().trim().parse::<u32>().unwrap();
    drop(backend(server, "locks").await);
    let policy = "SET password_encryption = md5; CREATE ROLE guest LOGIN PASSWORD 'secret';
        GRANT USAGE ON SCHEMA polylock TO guest; GRANT ALL ON ALL TABLES IN SCHEMA polylock TO guest;
        ALTER TABLE polylock.locks ENABLE ROW LEVEL SECURITY;
        CREATE POLICY allowed ON polylock.locks USING (name <> 'some50')";
    server.sql(policy).unwrap();
    let guest = backend(server, "guest").await;
    let some = claims("some");
    let attempts = at_once(server, join_all(some.iter().map(|claim| guest.acquire(claim)))).await;
    let refused: Vec<_> = (0..LOCKS).filter(|number| attempts[*number].is_err()).collect();
    assert_eq!(refused, [50]);
    at_once(server, acquire_all(&guest, &claims("later"))).await;
    let used = number("SELECT count(DISTINCT xmin::text) FROM polylock.locks WHERE name LIKE 'later%'");
    assert!(used < LOCKS as u32 / 2, "{used} transactions have created {LOCKS} rows");

    server.sql("CREATE DATABASE old OWNER locks ENCODING LATIN1 LOCALE 'C' TEMPLATE template0").unwrap();
    let options = PostgresOptions::new("127.0.0.1", "old", "locks").port(server.address().port());
    let old = PostgresBackend::connect(options.password("secret").connect_timeout(TIMEOUT)).await.unwrap();
    let sessions = || {
        server.sql("SELECT pid FROM pg_stat_activity WHERE datname = 'old' AND usename = 'locks'").unwrap()
    };
    acquire_all(&old, &some[..1]).await;
    let (before, key) = (sessions(), crate::support::claim("鍵"));
    for _ in 0..5 {
        assert_eq!(old.acquire(&key).await.unwrap_err().kind(), ErrorKind::InvalidInput);
        old.release(&key).await.unwrap_err();
        old.status(&key.name).await.unwrap_err();
        old.read_record(&key.name, "").await.unwrap_err();
    }
    let after = sessions();
    assert!(
        before.lines().all(|session| after.lines().any(|other| other == session)),
        "{before} and {after}"
    );
}
