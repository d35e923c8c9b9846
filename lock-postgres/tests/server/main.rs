//! Tests against real servers. This file covers the schema, the required permissions, and the cost of requests.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod application;
mod batches;
mod cancelled_waits;
mod changes;
mod connections;
mod crash;
mod errors;
mod failover;
#[path = "../../../lock-sql/tests/support/fleet.rs"]
mod fleet;
mod footprint;
#[path = "../../../lock-sql/tests/support/late_answers.rs"]
mod late_answers;
#[path = "../../../lock-sql/tests/support/lock_batches.rs"]
mod lock_batches;
#[path = "../../../lock-sql/tests/support/locked_rows.rs"]
mod locked_rows;
mod locked_tables;
mod new_names;
mod ownership;
mod pgpool;
mod prepared;
mod restore;
#[path = "../../../lock-sql/tests/support/rotation.rs"]
mod rotation;
mod server_info;
mod session_pooler;
#[path = "../../../lock-sql/tests/support/shared_locks.rs"]
mod shared_locks;
mod shares;
#[path = "../../../lock-sql/tests/support/unused_names.rs"]
mod unused_names;
#[path = "../../../lock-sql/tests/support/url_table.rs"]
mod url_table;
mod urls;

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use lock_conformance::{
    relay::Relay,
    servers::Postgres,
    support::{TIMEOUT, busy, held, held_eventually, until, until_answered},
};
use lock_core::{
    ErrorKind, Locks, Name,
    backend::{Attempt, Backend, Claim, Owner, RecordWrite, Release, Renewal, Url, Written},
    guarantees::{Fault, Promise, Wakeup},
    state::RecordVersion,
};
use lock_postgres::{PostgresBackend, PostgresOptions};
use sqlx::{Connection, PgConnection};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::JoinSet,
    time::timeout,
};

/// Gives `psql` the same `current_date` as the backend, whose sessions always use UTC.
const UTC: &str = "timezone=UTC";

fn options(server: &Postgres, user: &str, schema: &str) -> PostgresOptions {
    let options = PostgresOptions::new("127.0.0.1", "locks", user).port(server.address().port());
    options.password("secret").without_tls().schema(schema).unwrap()
}

/// Returns a URL for connecting with sqlx directly.
fn url(server: &Postgres) -> String {
    format!("postgres://locks:secret@{}/locks?sslmode=disable", server.address())
}

async fn backend(server: &Postgres, schema: &str) -> PostgresBackend {
    PostgresBackend::connect(options(server, "locks", schema)).await.unwrap()
}

async fn connect(hosts: &str, options: &str) -> lock_core::Result<Box<dyn Backend>> {
    let url = format!("postgres://locks:secret@{hosts}/locks?sslmode=disable&connect_timeout=30&{options}");
    (lock_postgres::DRIVER.connect)(Url::parse(&url)?).await
}

/// Returns a claim that queues for its lock, with a lease that does not end during the test.
fn claim(name: &str) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), 4 * TIMEOUT).queued(true).labelled("test")
}

#[tokio::test(flavor = "multi_thread")]
async fn many_clients_can_create_the_schema_at_once() {
    let server = &Postgres::start(&[]).unwrap();
    let mut clients = JoinSet::new();
    for _ in 0..10 {
        let options = options(server, "locks", "at_once").connect_timeout(TIMEOUT);
        clients.spawn(PostgresBackend::connect(options));
    }
    for backend in clients.join_all().await {
        let (backend, ours) = (backend.unwrap(), claim("a"));
        held(&backend, &ours).await;
        assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    }
    let rows = server.sql("SELECT count(*), min(owner::text) FROM at_once.locks").unwrap();
    assert_eq!(rows, "1\t\n", "all clients had the same lock");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_of_another_format_is_refused() {
    let server = &Postgres::start(&[]).unwrap();
    drop(backend(server, "other").await);
    server.sql("COMMENT ON TABLE other.locks IS 'polylock, format 2'").unwrap();
    let error = PostgresBackend::connect(options(server, "locks", "other")).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::ForeignData, false), "{error}");
    assert!(error.to_string().contains("format 2"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_schema_is_created_again() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, ours) = (backend(server, "dropped").await, claim("a"));
    let token = held(&backend, &ours).await.token;
    server.sql("DROP SCHEMA dropped CASCADE").unwrap();
    assert_eq!(backend.renew(&ours).await.unwrap(), Renewal::Lost);
    assert!(held(&backend, &claim("a")).await.token > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_permissions_are_enough() {
    let server = &Postgres::start(&[UTC]).unwrap();
    let options = options(server, "guest", "restricted");
    server.sql("SET password_encryption = md5; CREATE ROLE guest LOGIN PASSWORD 'secret'").unwrap();
    let error = PostgresBackend::connect(options.clone()).await.unwrap_err();
    let text = error.to_string();
    assert_eq!(error.kind(), ErrorKind::Denied, "{text}");
    assert!(text.contains("`polylock schema`") && !text.contains("secret"), "{text}");

    server.sql(&options.migration()).unwrap();
    let grants = include_str!("../../README.md").lines().filter(|line| line.starts_with("GRANT "));
    let grants: Vec<_> =
        grants.map(|line| line.replace("polylock", "restricted").replace("locks;", "guest;")).collect();
    assert_eq!(grants.len(), 5, "{grants:?}");
    server.sql(&grants[..2].concat()).unwrap();
    server.sql("INSERT INTO restricted.locks (name, used) VALUES ('unused', current_date - 31)").unwrap();
    let (holder, waiter) = (
        PostgresBackend::connect(options.clone()).await.unwrap(),
        PostgresBackend::connect(options).await.unwrap(),
    );
    assert_eq!(server.sql("SELECT name FROM restricted.locks").unwrap(), "", "unused locks are deleted");
    let (ours, theirs) = (claim("a"), claim("a"));
    let token = held(&holder, &ours).await.token;
    let notification = busy(&waiter, &theirs).await.notification.unwrap();
    let status = waiter.status(&ours.name).await.unwrap();
    assert_eq!((status.holders[0].token, status.waiting.len()), (Some(token), 1));
    assert_eq!(waiter.names("").await.unwrap(), std::slice::from_ref(&ours.name));
    assert!(waiter.evict(&ours.name, ours.owner).await.unwrap());
    assert_eq!(holder.renew(&ours).await.unwrap(), Renewal::Evicted);
    assert_eq!(holder.release(&ours).await.unwrap(), Release::Removed);
    let grant = timeout(TIMEOUT, notification).await.unwrap().expect("the lock, without asking again");
    assert!(grant.token > token);

    let write = RecordWrite::new("", b"new".as_slice(), RecordVersion::new(grant.token, 1));
    let error = waiter.write_record(&theirs, &write).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
    server.sql(&grants[2]).unwrap();
    assert_eq!(waiter.write_record(&theirs, &write).await.unwrap(), Written::Written);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_role_do_not_matter() {
    let server = &Postgres::start(&[]).unwrap();
    server.sql("SET password_encryption = md5; CREATE ROLE strange LOGIN PASSWORD 'secret'").unwrap();
    server.sql("GRANT CREATE ON DATABASE locks TO strange").unwrap();
    for setting in [
        "default_transaction_isolation = 'serializable'",
        "synchronous_commit = off",
        "standard_conforming_strings = off",
        "bytea_output = 'escape'",
        "search_path = ''",
        "intervalstyle = 'iso_8601'",
    ] {
        server.sql(&format!("ALTER ROLE strange SET {setting}")).unwrap();
    }
    let connect = || async { PostgresBackend::connect(options(server, "strange", "strange")).await.unwrap() };
    let backends = [connect().await, connect().await];
    let guarantees = backends[0].guarantees();
    assert_eq!(guarantees.wakeup, Wakeup::Push);
    assert!(!guarantees.meets(Promise::Exclusion(Fault::ServerRestart)), "the last commits may be lost");

    let mut tasks = JoinSet::new();
    for backend in backends {
        let locks = Locks::new(backend).unwrap();
        tasks.spawn(async move {
            for _ in 0..50 {
                locks.lock(r"a\'é").unwrap().acquire().await.unwrap().release().await.unwrap();
            }
        });
    }
    timeout(TIMEOUT, tasks.join_all()).await.unwrap();

    let (backend, ours) = (connect().await, claim(r"a\'é"));
    let version = RecordVersion::new(held_eventually(&backend, &ours).await.token, 1);
    let write = RecordWrite::new("", b"\0\\\xff".as_slice(), version);
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
    let record = backend.read_record(&ours.name, "").await.unwrap().unwrap();
    assert_eq!((&*record.value, record.version), (&*write.value, version));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_nobody_uses_are_deleted() {
    let server = &Postgres::start(&[UTC]).unwrap();
    let old = backend(server, "unused").await;
    let (free, recent, kept) = (claim("free"), claim("recent"), claim("held"));
    unused_names::avoid_midnight().await;
    let token = held(&old, &free).await.token;
    for claim in [&recent, &kept] {
        let version = RecordVersion::new(held(&old, claim).await.token, 1);
        let write = RecordWrite::new("", b"".as_slice(), version);
        assert_eq!(old.write_record(claim, &write).await.unwrap(), Written::Written);
    }
    // Leave an expired entry in the queue of the lock `free`.
    busy(&old, &claim("free")).await;
    server.sql("UPDATE unused.queue SET deadline = 'epoch'").unwrap();
    for claim in [&free, &recent] {
        assert_eq!(old.release(claim).await.unwrap(), Release::Removed);
    }
    let age = "UPDATE unused.locks SET used = current_date - CASE name WHEN 'recent' THEN 30 ELSE 31 END;
        UPDATE unused.locks SET token = token - 31 * 86400000000;
        UPDATE unused.records SET written = now() - interval '1 hour' * CASE name WHEN 'recent' THEN 2399 ELSE 2400 END";
    server.sql(age).unwrap();
    // A client deletes old rows when it connects.
    let new = backend(server, "unused").await;
    let names = |table: &str| {
        server.sql(&format!("SELECT string_agg(name, ' ' ORDER BY name) FROM unused.{table}")).unwrap()
    };
    assert_eq!(
        (names("locks"), names("records"), names("queue")),
        ("held recent\n".into(), "recent\n".into(), "\n".into())
    );
    assert!(matches!(new.renew(&kept).await.unwrap(), Renewal::Kept(_)));
    assert!(held(&new, &claim("free")).await.token > token, "the token is larger all the same");

    // A client also deletes old rows after every hundred rows that it adds.
    server.sql("UPDATE unused.locks SET used = current_date - 31 WHERE name = 'recent'").unwrap();
    for number in 0..100 {
        held(&new, &claim(&number.to_string())).await;
    }
    until("the row is deleted", || !names("locks").contains("recent")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_of_an_unknown_format_is_refused_and_not_changed() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, ours) = (backend(server, "records").await, claim("a"));
    let version = RecordVersion::new(held(&backend, &ours).await.token, 1);
    let mut write = RecordWrite::new("", b"old".as_slice(), version);
    assert_eq!(backend.write_record(&ours, &write).await.unwrap(), Written::Written);
    server.sql("UPDATE records.records SET format = 2").unwrap();
    write.version.write += 1;
    write.value = b"new".as_slice().into();
    let read = backend.read_record(&ours.name, "").await.map(drop).unwrap_err();
    let write = backend.write_record(&ours, &write).await.map(drop).unwrap_err();
    for error in [read, write] {
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::ForeignData, false), "{error}");
    }
    let row =
        server.sql("SELECT format, write_number, encode(value, 'escape') FROM records.records").unwrap();
    assert_eq!(row, "2\t1\told\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uncontended_acquire_and_its_release_are_two_requests() {
    let server = &Postgres::start(&[]).unwrap();
    let requests = Arc::new(AtomicU32::new(0));
    let counter = requests.clone();
    let relay = Relay::through(server.address().to_string(), move |mut client, mut server| {
        let counter = counter.clone();
        async move {
            let mut bytes = vec![0; 4096];
            loop {
                let length = client.read(&mut bytes).await?;
                if length == 0 {
                    return server.shutdown().await;
                }
                counter.fetch_add(1, SeqCst);
                server.write_all(&bytes[..length]).await?;
            }
        }
    })
    .await;
    let port = relay.address.rsplit(':').next().unwrap().parse().unwrap();
    let backend = PostgresBackend::connect(options(server, "locks", "cost").port(port)).await.unwrap();
    for _ in 0..2 {
        let (ours, before) = (claim("a"), requests.load(SeqCst));
        held(&backend, &ours).await;
        assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
        assert_eq!(requests.load(SeqCst) - before, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_row_delays_no_other_renewal() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = backend(server, "row_lock").await;
    let claims: Vec<_> = (0..20).map(|number| claim(&number.to_string())).collect();
    for claim in &claims {
        held(&backend, claim).await;
    }
    let mut other = PgConnection::connect(&url(server)).await.unwrap();
    let lock = "BEGIN; SELECT FROM row_lock.locks WHERE name = '7' FOR UPDATE";
    sqlx::raw_sql(lock).execute(&mut other).await.unwrap();
    let renewals = claims.iter().map(|claim| backend.renew(claim));
    for (renewal, claim) in futures_util::future::join_all(renewals).await.into_iter().zip(&claims) {
        match renewal {
            Ok(Renewal::Kept(_)) => assert_ne!(claim.name.as_str(), "7"),
            Err(error) => {
                assert_eq!((claim.name.as_str(), error.kind()), ("7", ErrorKind::Unavailable), "{error}");
                assert!(error.to_string().ends_with("another transaction has locked the row"), "{error}");
            }
            Ok(renewal) => panic!("{}: {renewal:?}", claim.name),
        }
    }
    sqlx::raw_sql("ROLLBACK").execute(&mut other).await.unwrap();
    assert!(matches!(backend.renew(&claims[7]).await.unwrap(), Renewal::Kept(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_that_finds_another_holder_does_not_stay_in_the_queue() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = Arc::new(backend(server, "tries").await);
    let first = claim("a");
    held(&backend, &first).await;
    assert_eq!(backend.release(&first).await.unwrap(), Release::Removed);
    server.sql("UPDATE tries.locks SET queued = true").unwrap();
    // Simulate another request that has also found the lock free, and has locked its row first.
    let mut other = PgConnection::connect(&url(server)).await.unwrap();
    sqlx::raw_sql("BEGIN; SELECT FROM tries.locks FOR UPDATE").execute(&mut other).await.unwrap();
    let (backend, trying) = (backend.clone(), claim("a").queued(false));
    let answer = tokio::spawn(async move { until_answered(|| backend.acquire(&trying)).await });
    let waits =
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%tries%'";
    until("the request waits for the row", || server.sql(waits).unwrap() != "0\n").await;
    let acquire = "UPDATE tries.locks SET
        owner = gen_random_uuid(), deadline = clock_timestamp() + interval '1 hour'; COMMIT";
    sqlx::raw_sql(acquire).execute(&mut other).await.unwrap();
    assert!(matches!(answer.await.unwrap(), Attempt::Busy(_)));
    assert_eq!(server.sql("SELECT count(*) FROM tries.queue").unwrap(), "0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_are_notified_although_tickets_begin_again() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = backend(server, "tickets").await;
    let mut holder = claim("a");
    held(&backend, &holder).await;
    for _ in 0..3 {
        let next = claim("a");
        let notification = busy(&backend, &next).await.notification.unwrap();
        assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
        timeout(TIMEOUT, notification).await.unwrap().expect("the lock");
        holder = next;
        // Restart the tickets at 1, as an upgrade by logical replication does.
        server.sql("ALTER TABLE tickets.queue ALTER COLUMN ticket RESTART").unwrap();
    }
}
