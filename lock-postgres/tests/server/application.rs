//! Tests the resources that locks share with an application: its connections, its transactions, and the pooler in front
//! of them.

use futures_util::future::{join_all, try_join_all};
use lock_conformance::{
    servers::{PgBouncer, Postgres},
    support::{TIMEOUT, busy, held, held_eventually, until_answered},
};
use lock_core::{
    ErrorKind, Guard, Locks, Options,
    backend::{Backend, Release, Renewal},
    guarantees::Wakeup,
};
use lock_postgres::{Fence, PostgresBackend, PostgresOptions};
use sqlx::{
    PgPool,
    postgres::{PgConnectOptions, PgPoolOptions, PgSslMode},
};
use tokio::time::timeout;

use crate::support::{claim, options, url};

async fn pool(server: &Postgres) -> PgPool {
    PgPoolOptions::new().max_connections(2).connect(&url(server)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_leave_nothing_in_the_connections_of_an_application() {
    let server = &Postgres::start(&[]).unwrap();
    let pool = pool(server).await;
    let options = PostgresOptions::from_pool(pool.clone()).schema("lent").unwrap();
    let backend = PostgresBackend::connect(options).await.unwrap();
    let (ours, theirs) = (claim("a"), claim("a"));
    held(&backend, &ours).await;
    let notification = busy(&backend, &theirs).await.notification.unwrap();
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    timeout(TIMEOUT, notification).await.unwrap().expect("the lock");

    let state = "SELECT (SELECT count(*) FROM pg_listening_channels())
        + (SELECT count(*) FROM pg_prepared_statements WHERE statement NOT LIKE '%pg_prepared_statements%')
        + (SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'advisory')
        + (SELECT count(*) FROM pg_settings WHERE source = 'session')";
    // Take both of the pool's connections, and check that polylock has left no state in either session.
    for mut connection in [pool.acquire().await.unwrap(), pool.acquire().await.unwrap()] {
        assert_eq!(sqlx::query_scalar::<_, i64>(state).fetch_one(&mut *connection).await.unwrap(), 0);
        // Renewals work although the pool is exhausted.
        assert!(matches!(backend.renew(&theirs).await.unwrap(), Renewal::Kept(_)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exhausted_pool_is_named_at_the_start_and_costs_one_connection_later() {
    let server = &Postgres::start(&[]).unwrap();
    let pool = PgPoolOptions::new().max_connections(6).connect(&url(server)).await.unwrap();
    let options = PostgresOptions::from_pool(pool.clone());
    let backend = PostgresBackend::connect(options.clone().connect_timeout(TIMEOUT)).await.unwrap();
    let _transactions = try_join_all((0..6).map(|_| pool.begin())).await.unwrap();
    let error = PostgresBackend::connect(options.connect_timeout(TIMEOUT / 100)).await.unwrap_err();
    assert!(error.to_string().contains("application's pool"), "{error}");

    join_all(["a", "b", "c"].map(claim).iter().map(|claim| held(&backend, claim))).await;
    let own = server.sql("SELECT count(*) <= 2 FROM pg_stat_activity WHERE application_name = 'polylock'");
    assert_eq!(own.unwrap(), "t\n", "one connection for renewals, and one for the requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_lock_is_acquired_inside_a_transaction_that_the_application_left_open() {
    let server = &Postgres::start(&[]).unwrap();
    for (name, left_open, survives) in [("a", "BEGIN", true), ("b", "BEGIN; SELECT 1 / 0", false)] {
        let pool = PgPoolOptions::new().max_connections(1).connect(&url(server)).await.unwrap();
        let backend = PostgresBackend::from_pool(pool.clone()).await.unwrap();
        // The driver does not know of this transaction, as after a `begin` that was cancelled.
        let _ = sqlx::raw_sql(left_open).execute(&pool).await;
        held(&backend, &claim(name)).await;
        let committed = format!("SELECT count(owner) FROM polylock.locks WHERE name = '{name}'");
        assert_eq!(server.sql(&committed).unwrap(), "1\n", "{left_open}");
        let is_open = sqlx::raw_sql("SAVEPOINT a; ROLLBACK").execute(&pool).await.is_ok();
        assert_eq!(is_open, survives, "{left_open}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_connections_have_the_role_of_the_pool() {
    let server = &Postgres::start(&[]).unwrap();
    let role =
        "SET password_encryption = md5; CREATE ROLE web LOGIN NOINHERIT PASSWORD 'secret' IN ROLE locks";
    server.sql(role).unwrap();
    let pool = PgPoolOptions::new().max_connections(1).after_connect(|connection, _| {
        Box::pin(async move { sqlx::raw_sql("SET ROLE locks").execute(connection).await.map(drop) })
    });
    let pool = pool.connect(&url(server).replace("//locks", "//web")).await.unwrap();
    let (backend, ours) = (PostgresBackend::from_pool(pool.clone()).await.unwrap(), claim("a"));
    held(&backend, &ours).await;
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    // A task of the application leaves its connection with another role.
    sqlx::raw_sql("RESET ROLE").execute(&pool).await.unwrap();
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_that_is_asked_for_is_used_although_the_pool_has_none() {
    let server = &Postgres::start(&[]).unwrap();
    let error =
        PostgresBackend::connect(PostgresOptions::from_pool(pool(server).await).tls()).await.unwrap_err();
    assert!(error.to_string().starts_with("TLS with PostgreSQL"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_use_the_password_that_the_pool_has_now() {
    // On a busy machine, the unoptimised SCRAM logins of repeated renewals would starve each other.
    let server = &Postgres::start(&["password_encryption=md5"]).unwrap();
    server.sql("CREATE ROLE rotated LOGIN PASSWORD 'old' IN ROLE locks").unwrap();
    let login = PgConnectOptions::new().host("127.0.0.1").port(server.address().port());
    let login = login.database("locks").username("rotated").ssl_mode(PgSslMode::Disable);
    let pool = PgPoolOptions::new().connect_with(login.clone().password("old")).await.unwrap();
    let options = PostgresOptions::from_pool(pool.clone()).schema("rotation").unwrap();
    let backend = PostgresBackend::connect(options).await.unwrap();
    let ours = claim("a");
    held(&backend, &ours).await;
    server.sql("ALTER ROLE rotated PASSWORD 'new'").unwrap();
    pool.set_connect_options(login.password("new"));
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'rotated'").unwrap();
    assert!(matches!(until_answered(|| backend.renew(&ours)).await, Renewal::Kept(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_an_earlier_holder_cannot_commit() {
    let server = &Postgres::start(&[]).unwrap();
    let pool = pool(server).await;
    let lock = async || {
        let backend = PostgresBackend::from_pool(pool.clone()).await.unwrap();
        let locks = Locks::with_options(backend, Options::default().with_ttl(4 * TIMEOUT)).unwrap();
        locks.lock("balance").unwrap()
    };
    sqlx::raw_sql("CREATE TABLE balance AS SELECT 0 AS amount").execute(&pool).await.unwrap();
    let first = lock().await.acquire().await.unwrap();
    write(&pool, &first, 1).await.unwrap();
    // Expire the lease, as if the first holder had been paused for too long.
    server.sql("UPDATE polylock.locks SET deadline = 'epoch' WHERE name = 'balance'").unwrap();
    let second = lock().await.acquire().await.unwrap();
    write(&pool, &first, 2).await.expect("nobody else has written");
    write(&pool, &second, 3).await.unwrap();
    let error = write(&pool, &first, 4).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    assert_eq!(server.sql("SELECT amount FROM balance").unwrap(), "3\n");
}

/// Writes in a fenced transaction, and attempts the write even if the fence has failed.
async fn write(pool: &PgPool, guard: &Guard, amount: i32) -> lock_core::Result<()> {
    let mut transaction = pool.begin().await.unwrap();
    let fenced = guard.fence(&mut transaction).await;
    let write = sqlx::query("UPDATE balance SET amount = $1").bind(amount);
    assert_eq!(write.execute(&mut *transaction).await.is_ok(), fenced.is_ok());
    transaction.commit().await.unwrap();
    fenced
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_pooler_waiting_claims_poll() {
    let pooler = PgBouncer::start().unwrap();
    let options = options(&pooler.server, "locks", "polylock").port(pooler.address().port());
    let backend = PostgresBackend::connect(options).await.unwrap();
    assert_eq!(backend.guarantees().wakeup, Wakeup::Poll);
    let (ours, theirs) = (claim("a"), claim("a"));
    held(&backend, &ours).await;
    // The claim must not subscribe, because the pooler would deliver its notification to another client.
    assert!(busy(&backend, &theirs).await.notification.is_none());
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    held_eventually(&backend, &theirs).await;
}

/// A pooler that looks up users queries the server for the password during the login, so a session has the client's
/// name before the client has sent any statement.
#[tokio::test(flavor = "multi_thread")]
async fn a_pooler_that_looks_up_users_is_not_taken_for_the_server() {
    let pooler = PgBouncer::start().unwrap();
    pooler
        .server
        .sql("SET password_encryption = md5; CREATE ROLE guest LOGIN PASSWORD 'secret' IN ROLE locks")
        .unwrap();
    let options = PostgresOptions::new("127.0.0.1", "looked_up", "guest").port(pooler.address().port());
    let options = options.password("secret").without_tls().connect_timeout(TIMEOUT);
    assert_eq!(PostgresBackend::connect(options).await.unwrap().guarantees().wakeup, Wakeup::Poll);
}
