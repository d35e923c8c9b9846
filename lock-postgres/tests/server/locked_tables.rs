//! Tests reads of a table that another session has locked, as `VACUUM FULL` does.

use std::time::Duration;

use lock_conformance::{
    servers::Postgres,
    support::{TIMEOUT, until},
};
use lock_core::{Locks, Options, backend::Backend};
use sqlx::{Connection, PgConnection};
use tokio::time::timeout;

use crate::support::{backend, url};

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_until_its_timeout_and_leaves_nothing_on_the_server() {
    let server = &Postgres::start(&[]).unwrap();
    let lock = async |request_timeout| {
        let options = Options::default().with_ttl(8 * TIMEOUT).with_request_timeout(request_timeout);
        Locks::with_options(backend(server, "polylock").await, options).unwrap().lock("a").unwrap()
    };
    let (short_timeout, long_timeout) = (lock(Duration::from_millis(1500)).await, lock(TIMEOUT).await);
    let plain = backend(server, "polylock").await;
    let mut other = PgConnection::connect(&url(server)).await.unwrap();
    sqlx::raw_sql("BEGIN; LOCK polylock.locks, polylock.records").execute(&mut other).await.unwrap();

    timeout(TIMEOUT, short_timeout.read_record())
        .await
        .expect("a retry must not restart the timeout")
        .unwrap_err();
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    until("the abandoned read has ended", || server.sql(waiting).unwrap() == "0\n").await;

    let unlock = sqlx::raw_sql("SELECT pg_sleep(1.5); COMMIT").execute(&mut other);
    let reads = async {
        tokio::try_join!(
            long_timeout.read_record(),
            long_timeout.status(),
            plain.names(""),
            plain.record_keys(long_timeout.name())
        )
    };
    let (unlocked, reads) = tokio::join!(unlock, reads);
    unlocked.unwrap();
    reads.unwrap();
}
