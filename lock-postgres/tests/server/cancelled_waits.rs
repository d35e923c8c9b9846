//! Tests commits whose wait for the synchronous standby is cancelled, as by an operator or a query killer.

use std::{fmt::Debug, sync::Mutex, time::Duration};

use futures_util::future::join_all;
use lock_conformance::{
    Server, ServerAction,
    servers::Postgres,
    support::{TIMEOUT, busy, held},
};
use lock_core::{
    Result,
    backend::{Backend, RecordWrite, Release},
    state::RecordVersion,
};
use sqlx::{Connection, PgConnection};
use tokio::time::{sleep, timeout};

use crate::{
    failover::{FAILOVER, make_synchronous, pair},
    lock_batches::claims,
    pgpool::Pgpool,
    prepared::warm_up,
    server_info::findings,
    shared_locks::reader,
    support::{backend, claim, connect, url},
};

/// Stops the standby, and cancels every wait for it until the requests have ended.
async fn cancelling<T>(primary: &Postgres, standby: &Postgres, requests: impl Future<Output = T>) -> T {
    let mut killer = PgConnection::connect(&url(primary)).await.unwrap();
    let cancel = async {
        // Cancel each transaction only once. A second signal for the same transaction could hit the connection's next
        // statement.
        let mut cancelled: Vec<String> = Vec::new();
        loop {
            let query = "SELECT backend_xid::text, pg_cancel_backend(pid) FROM pg_stat_activity
                WHERE wait_event = 'SyncRep' AND backend_xid IS NOT NULL AND backend_xid::text <> ALL ($1)";
            let new: Vec<String> =
                sqlx::query_scalar(query).bind(&cancelled).fetch_all(&mut killer).await.unwrap();
            cancelled.extend(new);
            sleep(Duration::from_millis(10)).await;
        }
    };
    standby.act(ServerAction::Stop).unwrap();
    let answer = tokio::select! {
        answer = timeout(TIMEOUT, Box::pin(requests)) => answer.unwrap(),
        never = cancel => never,
    };
    // The server may still be running the last query, which would cancel the caller's next commit. Wait for its end.
    killer.ping().await.unwrap();
    standby.act(ServerAction::Continue).unwrap();
    answer
}

#[track_caller]
fn assert_unconfirmed(answer: Result<impl Debug>) {
    let error = answer.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("synchronous standby"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_counts_before_the_standby_has_it() {
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    let backend = backend(primary, "polylock").await;
    let holders = [claim("a"), claim("b"), reader("c")];
    let token = held(&backend, &holders[0]).await.token;
    join_all(holders.iter().map(|claim| held(&backend, claim))).await;
    warm_up(&backend, "prepared").await;
    let write = RecordWrite::new("", *b"done", RecordVersion::new(token, 1));
    let (new, batch) = ([claim("prepared").fresh(true), claim("single"), reader("shared")], claims("batch"));
    let requests = async {
        // Try twice, because the retry finds the rows that the first attempt has committed on the primary alone.
        for _ in 0..2 {
            for claim in &new {
                assert_unconfirmed(backend.acquire(claim).await);
            }
            join_all(batch[..20].iter().map(async |claim| assert_unconfirmed(backend.acquire(claim).await)))
                .await;
            assert_unconfirmed(backend.renew(&holders[0]).await);
            join_all(holders.iter().map(async |claim| assert_unconfirmed(backend.renew(claim).await))).await;
            assert_unconfirmed(backend.write_record(&holders[0], &write).await);
            assert_unconfirmed(backend.raise_token(&claim("free").name, token).await);
        }
    };
    cancelling(primary, standby, Box::pin(requests)).await;
    for claim in &new {
        held(&backend, claim).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_confirms_the_lock_that_it_was_handed() {
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    let (backend, holder, waiter) = (backend(primary, "polylock").await, claim("a"), claim("a"));
    held(&backend, &holder).await;
    let notification = busy(&backend, &waiter).await.notification.unwrap();
    let requests = async {
        assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
        assert!(notification.await.is_none(), "the standby does not have this grant");
        assert_unconfirmed(backend.acquire(&waiter).await);
    };
    cancelling(primary, standby, requests).await;
    held(&backend, &waiter).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_wait_is_noticed_behind_pgpool() {
    let pgpool = Pgpool::start();
    make_synchronous(&pgpool.primary).await;
    let backend = pgpool.connect().await;
    held(&backend, &claim("a")).await;
    assert_unconfirmed(cancelling(&pgpool.primary, &pgpool.standby, backend.acquire(&claim("b"))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_of_wraparound_neither_stops_locks_nor_hides_a_cancelled_wait() {
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    let backend = backend(primary, "polylock").await;
    let warn = "CREATE FUNCTION warn() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            RAISE WARNING 'the database must be vacuumed within 27000000 transactions'; RETURN NULL;
        END $$;
        CREATE TRIGGER warn AFTER INSERT OR UPDATE ON polylock.locks EXECUTE FUNCTION warn()";
    primary.sql(warn).unwrap();
    held(&backend, &claim("a")).await;
    assert_unconfirmed(cancelling(primary, standby, backend.acquire(&claim("b"))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_without_warnings_has_no_guarantee() {
    let [primary, _standby] = &pair().await;
    make_synchronous(primary).await;
    primary.sql("ALTER ROLE locks SET client_min_messages = error").unwrap();
    let address = primary.address().to_string();
    let backend = connect(&address, "").await.unwrap();
    assert!(!backend.guarantees().meets(FAILOVER));
    primary.sql(&findings(&backend).await[0].remedy).unwrap();
    assert!(connect(&address, "").await.unwrap().guarantees().meets(FAILOVER));
}

/// `tracing` decides at the first occurrence of an event whether any subscriber of the process wants it.
#[tokio::test(flavor = "multi_thread")]
async fn a_warning_on_another_connection_neither_hides_nor_fakes_a_cancelled_wait() {
    if lock_conformance::support::passed_alone() {
        return;
    }
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    let backend = backend(primary, "polylock").await;
    let mut other = PgConnection::connect(&url(primary)).await.unwrap();
    sqlx::raw_sql("DO $$ BEGIN RAISE WARNING 'unrelated'; END $$").execute(&mut other).await.unwrap();
    held(&backend, &claim("a")).await;
    assert_unconfirmed(cancelling(primary, standby, backend.acquire(&claim("b"))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_wait_is_noticed_in_a_session_with_a_statement_timeout() {
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    primary.sql("ALTER ROLE locks SET statement_timeout = '1h'").unwrap();
    let backend = backend(primary, "polylock").await;
    assert_unconfirmed(cancelling(primary, standby, backend.acquire(&claim("a"))).await);
    assert!(backend.guarantees().meets(FAILOVER));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_only_has_a_logger_keeps_receiving_events() {
    struct Lines(Mutex<Vec<String>>);
    impl log::Log for Lines {
        fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
            metadata.target() == "shop"
        }
        fn log(&self, record: &log::Record<'_>) {
            self.0.lock().unwrap().push(format!("{} {}", record.level(), record.args()));
        }
        fn flush(&self) {}
    }
    static LINES: Lines = Lines(Mutex::new(Vec::new()));
    if lock_conformance::support::passed_alone() {
        return;
    }
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Info);
    let work = || {
        tracing::info!(target: "shop", order = 7, currency = "EUR", "charged");
        tracing::debug!(target: "shop", "too detailed");
    };
    work();
    let [primary, standby] = &pair().await;
    make_synchronous(primary).await;
    let backend = backend(primary, "polylock").await;
    assert_unconfirmed(cancelling(primary, standby, backend.acquire(&claim("a"))).await);
    work();
    assert_eq!(*LINES.0.lock().unwrap(), [r#"INFO charged order=7 currency="EUR""#; 2]);
}
