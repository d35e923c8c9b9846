//! Acquires and releases of many locks at the same time, which share statements.

use lock_conformance::{servers::Postgres, support::TIMEOUT};
use lock_postgres::PostgresBackend;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::{
    lock_batches::{self, LOCKS, acquire_all, at_once, claims, release_all},
    options, url,
};

/// Many requests open their connections at the same time.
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

    // The procedures may have rights that their caller lacks.
    let rights = "CREATE ROLE guest LOGIN PASSWORD 'secret';
        GRANT USAGE ON SCHEMA polylock TO guest;
        ALTER PROCEDURE polylock.acquire SECURITY DEFINER;
        ALTER PROCEDURE polylock.release SECURITY DEFINER";
    server.sql(rights).unwrap();
    let guest = backend(server, "guest").await;
    let ours = claims("guest");
    acquire_all(&guest, &ours).await;
    release_all(&guest, &ours).await;
}
