//! Tests that polylock changes only the objects that it has created, and reads no more rows than it needs.

use lock_conformance::{
    servers::Postgres,
    support::{held, until},
};
use lock_core::{ErrorKind, backend::Backend};
use lock_postgres::PostgresBackend;

use crate::support::{backend, claim, options};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_created_beside_objects_of_the_same_names() {
    let server = &Postgres::start(&[]).unwrap();
    let objects = || server.sql("SELECT (SELECT count(*) FROM pg_class), count(*) FROM pg_proc").unwrap();
    for (schema, theirs) in [
        ("a", "CREATE TABLE a.fences (name text PRIMARY KEY, used date)"),
        ("b", "CREATE TABLE b.locks (door text)"),
        ("c", "CREATE FUNCTION c.next_token(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 7'"),
    ] {
        server.sql(&format!("SET ROLE locks; CREATE SCHEMA IF NOT EXISTS {schema}; {theirs}")).unwrap();
        let before = objects();
        let error = PostgresBackend::connect(options(server, "locks", schema)).await.unwrap_err();
        assert_eq!((error.kind(), objects()), (ErrorKind::ForeignData, before), "{schema}: {error}");
        assert!(!error.to_string().contains("drop"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_schema_of_a_prisma_url_gets_no_tables() {
    let server = &Postgres::start(&[]).unwrap();
    let error = crate::support::connect(&server.address().to_string(), "schema=public").await.unwrap_err();
    assert!(error.to_string().contains("Remove `schema=public`"), "{error}");
    assert_eq!(server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").unwrap(), "0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_beside_those_of_an_application_are_still_used() {
    let server = &Postgres::start(&[]).unwrap();
    let theirs = "CREATE TABLE fences (name text PRIMARY KEY, used date);
        INSERT INTO fences VALUES ('garden', '2020-01-01');";
    server
        .sql(&format!("SET ROLE locks; {theirs} {}", options(server, "locks", "public").migration()))
        .unwrap();
    held(&backend(server, "public").await, &claim("a")).await;
    assert_eq!(server.sql("SELECT name FROM fences").unwrap(), "garden\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_procedure_is_created_again() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = backend(server, "polylock").await;
    server.sql("DROP PROCEDURE polylock.acquire").unwrap();
    held(&backend, &claim("a")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connecting_does_not_read_all_records() {
    let server = &Postgres::start(&[]).unwrap();
    let records = "INSERT INTO polylock.records
        SELECT 'job', key, 1, 1, 1, '', now() - key % 99 * interval '1 day' FROM generate_series(1, 5000) key;
        ANALYZE polylock.records";
    server
        .sql(&format!("SET ROLE locks; {} {records}", options(server, "locks", "polylock").migration()))
        .unwrap();
    backend(server, "polylock").await.close().await;
    // Wait for the sessions to end, because a session may not report its statistics before then.
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'locks'";
    until("no connection", || server.sql(sessions).unwrap() == "0\n").await;
    let read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'records'";
    let read: u32 = server.sql(read).unwrap().trim().parse().unwrap();
    assert!(read < 100, "{read} rows");
}
