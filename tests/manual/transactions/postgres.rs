use std::time::Duration;

use lock_conformance::{Server, servers::Postgres};

use super::*;

async fn bank() -> (Postgres, Locks, PgPool) {
    let server = Postgres::start(&[]).unwrap();
    let url = format!("{}&connect_timeout=60s&request_timeout=60s", server.url(None));
    let locks = polylock::connect(&url).await.unwrap();
    let pool = PgPool::connect(url.split('?').next().unwrap()).await.unwrap();
    sqlx::query("CREATE TABLE accounts AS SELECT 7 AS id, 0::bigint AS balance")
        .execute(&pool)
        .await
        .unwrap();
    (server, locks, pool)
}

async fn number(pool: &PgPool, query: &'static str) -> i64 {
    sqlx::query_scalar(query).fetch_one(pool).await.unwrap()
}

/// Commits `first` once the transaction in `second` is waiting for it. Returns the balance after both have ended.
async fn overlap(pool: &PgPool, first: PgTransaction<'_>, second: impl Future<Output = ()>) -> i64 {
    let commit = async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid' \
                       AND query ~ 'polylock.fence\\(|UPDATE accounts'";
        while number(pool, waiting).await == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        first.commit().await.unwrap();
    };
    tokio::time::timeout(Duration::from_secs(120), async { tokio::join!(commit, second) }).await.unwrap();
    number(pool, "SELECT balance FROM accounts").await
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn a_guard_that_ends_before_the_commit_loses_an_update() {
    let (_server, locks, pool) = bank().await;
    let unfenced = async || {
        let mut tx = pool.begin().await.unwrap();
        let _guard = locks.lock("accounts/7").unwrap().acquire().await.unwrap();
        add_one(&mut tx).await.unwrap();
        tx
    };
    assert_eq!(overlap(&pool, unfenced().await, async { unfenced().await.commit().await.unwrap() }).await, 1);
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn a_fence_makes_the_next_holder_wait_for_the_commit() {
    let (_server, locks, pool) = bank().await;
    let mut first = pool.begin().await.unwrap();
    deposit_in(&locks, &mut first).await.unwrap();
    assert_eq!(overlap(&pool, first, async { deposit(&locks, &pool).await.unwrap() }).await, 2);
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn at_repeatable_read_the_waiting_fence_fails() {
    let (_server, locks, pool) = bank().await;
    let mut first = pool.begin().await.unwrap();
    deposit_in(&locks, &mut first).await.unwrap();
    let second = async {
        let mut tx = pool.begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ").await.unwrap();
        let error = deposit_in(&locks, &mut tx).await.unwrap_err();
        assert!(error.source().unwrap().to_string().contains("could not serialize"), "{error:?}");
    };
    assert_eq!(overlap(&pool, first, second).await, 1);
}
