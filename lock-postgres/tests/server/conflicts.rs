//! Tests conflicts with other transactions, which keep rows locked.

use std::sync::Arc;

use lock_conformance::{
    servers::Postgres,
    support::{held, until, until_answered},
};
use lock_core::{
    ErrorKind,
    backend::{Attempt, Backend, Release, Renewal},
};
use sqlx::{Connection, PgConnection};

use crate::support::{backend, claim, url};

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
