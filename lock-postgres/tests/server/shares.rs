//! Tests shared locks: their notifications, their rows, and how they are added to an older schema.

use lock_conformance::{
    servers::Postgres,
    support::{TIMEOUT, busy, held},
};
use lock_core::backend::Backend;
use lock_postgres::PostgresBackend;
use tokio::task::JoinSet;

use crate::{
    shared_locks::{self, reader, writer},
    support::options,
};

/// Reduces the schema to the objects that 0.1.1 created.
pub(crate) const WITHOUT_SHARES: &str = "DROP TABLE polylock.shared_claims;
    DROP ROUTINE polylock.prune_shares, polylock.admit, polylock.acquire_shares, polylock.release_shares";

async fn connect(server: &Postgres, user: &str) -> PostgresBackend {
    PostgresBackend::connect(options(server, user, "polylock").connect_timeout(TIMEOUT)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_and_writers_take_turns_at_any_isolation_level() {
    let server = &Postgres::start(&["default_transaction_isolation=serializable"]).unwrap();
    let client = async || connect(server, "locks").await;
    let clients = [client().await, client().await, client().await, client().await];
    shared_locks::all_who_fit_are_notified(&clients).await;
    let lasts = "SELECT deadline > now() + interval '1 day' FROM polylock.locks WHERE name = 'renewed'";
    shared_locks::the_stand_in_has_the_latest_deadline(&clients[0], || server.sql(lasts).unwrap() == "t\n")
        .await;
    shared_locks::each_claim_in_a_batch_gets_its_own_answer(&clients[0]).await;
    shared_locks::the_permit_of_a_dead_holder_passes_on(&clients[0]).await;
    shared_locks::evicting_the_stand_in_owner_evicts_all_shared_holders(&clients[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_readers_add_what_they_need_while_locks_are_held() {
    let server = &Postgres::start(&[]).unwrap();
    let (backend, holder) = (connect(server, "locks").await, writer("held"));
    let token = held(&backend, &holder).await.token;
    server.sql(WITHOUT_SHARES).unwrap();
    let mut readers = JoinSet::new();
    for _ in 0..4 {
        let client = connect(server, "locks").await;
        readers.spawn(async move {
            held(&client, &reader("free")).await;
            busy(&client, &reader("held")).await;
        });
    }
    readers.join_all().await;
    assert_eq!(held(&backend, &holder).await.token, token);
    assert_eq!(backend.status(&reader("free").name).await.unwrap().holders.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_migrate_keeps_exclusive_locks() {
    let server = &Postgres::start(&[]).unwrap();
    let migration = options(server, "guest", "polylock").migration();
    let grants = include_str!("../../README.md").lines().filter(|line| line.starts_with("GRANT "));
    let grants: Vec<_> = grants.map(|line| line.replace("locks;", "guest;")).collect();
    server.sql("SET password_encryption = md5; CREATE ROLE guest LOGIN PASSWORD 'secret'").unwrap();
    server.sql(&format!("{migration} {WITHOUT_SHARES}")).unwrap();
    server.sql(&grants[..2].concat()).unwrap();
    let backend = connect(server, "guest").await;
    shared_locks::only_exclusive_locks_work(&backend).await;
    server.sql(&migration).unwrap();
    shared_locks::only_exclusive_locks_work(&backend).await;
    server.sql(grants.iter().find(|grant| grant.contains("shared_claims")).unwrap()).unwrap();
    shared_locks::each_claim_in_a_batch_gets_its_own_answer(&backend).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_and_dead_readers_leave_nothing() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = connect(server, "locks").await;
    let late = reader("late");
    server
        .sql(&format!("CALL polylock.release_shares('late', '{}', true, NULL)", late.owner.to_hex()))
        .unwrap();
    let error = backend.acquire(&late).await.unwrap_err();
    assert!(error.to_string().contains("this claim was released"), "{error}");

    held(&backend, &reader("dead")).await;
    held(&backend, &reader("alive")).await;
    server.sql("UPDATE polylock.shared_claims SET deadline = 'epoch' WHERE name = 'dead'").unwrap();
    connect(server, "locks").await;
    assert_eq!(server.sql("SELECT name FROM polylock.shared_claims").unwrap(), "alive\n");
}
