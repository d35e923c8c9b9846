//! Tests whether a lock survives when a standby takes over.

use std::time::Duration;

use lock_conformance::{
    Server, ServerAction,
    servers::Postgres,
    support::{TIMEOUT, busy, held, held_eventually, until},
};
use lock_core::{
    backend::Backend,
    guarantees::{Fault, Promise},
};
use lock_postgres::PostgresBackend;
use tokio::time::timeout;

use crate::support::{backend, claim, options};

pub(crate) const FAILOVER: Promise = Promise::Exclusion(Fault::Failover);

/// Starts a primary and a standby that has caught up with it.
pub(crate) async fn pair() -> [Postgres; 2] {
    let primary = Postgres::start(&[]).unwrap();
    let standby = primary.standby().unwrap();
    let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
    until("the standby follows", || primary.sql(streaming).unwrap() == "1\n").await;
    [primary, standby]
}

/// Makes commits wait for the standby.
pub(crate) async fn make_synchronous(primary: &Postgres) {
    primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").unwrap();
    primary.sql("SELECT pg_reload_conf()").unwrap();
    let synchronous = "SELECT sync_state FROM pg_stat_replication";
    until("the standby is synchronous", || primary.sql(synchronous).unwrap() == "sync\n").await;
    // Run a checkpoint, because commits wait for the standby only after the checkpointer has also read the setting.
    primary.sql("CHECKPOINT").unwrap();
}

async fn promoted(primary: &Postgres, standby: &Postgres) -> PostgresBackend {
    primary.act(ServerAction::Kill).unwrap();
    assert_eq!(standby.sql("SELECT pg_promote()").unwrap(), "t\n");
    backend(standby, "polylock").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_synchronous_standby_has_every_lock() {
    let [primary, standby] = pair().await;
    make_synchronous(&primary).await;
    let old = backend(&primary, "polylock").await;
    assert!(old.guarantees().meets(FAILOVER) && old.guarantees().meets(Promise::Fencing(Fault::Failover)));
    let (ours, late) = (claim("a"), claim("b"));
    let token = held(&old, &ours).await.token;

    // No lock is granted until the standby has confirmed it.
    standby.act(ServerAction::Stop).unwrap();
    let mut granted = Box::pin(old.acquire(&late));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        answer = &mut granted => panic!("{answer:?}"),
        () = until("the request waits for the standby", || primary.sql(waits).unwrap() == "1\n") => {}
    }
    primary.act(ServerAction::Kill).unwrap();
    timeout(TIMEOUT, granted).await.unwrap().unwrap_err();
    standby.act(ServerAction::Continue).unwrap();

    let new = promoted(&primary, &standby).await;
    assert!(!new.guarantees().meets(FAILOVER), "it has no standby");
    let next = claim("a");
    busy(&new, &next).await;
    new.release(&ours).await.unwrap();
    assert!(held_eventually(&new, &next).await.token > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_limit_bounds_the_sessions_that_wait_for_the_standby() {
    let [primary, standby] = pair().await;
    drop(backend(&primary, "polylock").await);
    let role = "CREATE ROLE limited LOGIN PASSWORD 'secret' CONNECTION LIMIT 8 \
        IN ROLE pg_read_all_data, pg_write_all_data";
    primary.sql(role).unwrap();
    make_synchronous(&primary).await;
    let backend = PostgresBackend::connect(options(&primary, "limited", "polylock")).await.unwrap();
    let waiting =
        || primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'").unwrap();
    let first = claim("first");
    held(&backend, &first).await;

    standby.act(ServerAction::Stop).unwrap();
    tokio::select! {
        answer = backend.renew(&first) => panic!("{answer:?}"),
        () = until("the renewal waits for the standby", || waiting() == "1\n") => {}
    }
    // The server reports the first failure, and the client's probe of the row reports the second.
    for _ in 0..2 {
        let error = backend.acquire(&claim("first")).await.unwrap_err().to_string();
        assert!(error.contains("another transaction") && error.contains("synchronous standby"), "{error}");
    }
    let refused = timeout(TIMEOUT, async {
        for number in 0.. {
            let mut new = claim(&number.to_string());
            new.lease = Duration::from_millis(200);
            if let Ok(Err(error)) = timeout(Duration::from_millis(500), backend.acquire(&new)).await
                && error.to_string().contains("53300")
            {
                return error;
            }
        }
        unreachable!()
    });
    let refused = refused.await.expect("the role reaches its limit");
    assert!(refused.is_transient() && refused.to_string().contains("synchronous standby"), "{refused}");

    standby.act(ServerAction::Continue).unwrap();
    held_eventually(&backend, &claim("last")).await;
    until("no session waits", || waiting() == "0\n").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_standby_may_lack_the_last_locks() {
    let [primary, standby] = pair().await;
    let old = backend(&primary, "polylock").await;
    assert!(!old.guarantees().meets(FAILOVER));
    let position = primary.sql("SELECT pg_current_wal_lsn()").unwrap();
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", position.trim());
    until("the standby has the schema", || standby.sql(&replayed).unwrap() == "t\n").await;
    standby.act(ServerAction::Kill).unwrap();
    held(&old, &claim("a")).await;
    primary.act(ServerAction::Kill).unwrap();
    standby.act(ServerAction::Start).unwrap();
    // The promoted standby grants the lock again, although the first holder's lease has not ended.
    held(&promoted(&primary, &standby).await, &claim("a")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_several_hosts_the_primary_is_used() {
    let primary = Postgres::start(&[]).unwrap();
    drop(crate::support::backend(&primary, "polylock").await);
    let standby = primary.standby().unwrap();
    let hosts = format!("{},{}", standby.address(), primary.address());
    let backend = crate::support::connect(&hosts, "target_session_attrs=read-write").await.unwrap();
    held(&backend, &claim("a")).await;

    primary.act(ServerAction::Kill).unwrap();
    let error = crate::support::connect(&hosts, "").await.map(drop).unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("is read-only"), "{error}");
    standby.sql("SELECT pg_promote()").unwrap();
    held_eventually(&backend, &claim("b")).await;
}
