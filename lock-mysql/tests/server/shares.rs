//! Tests shared locks: their notifications, their rows, and the permissions that they need.

use lock_core::backend::Backend;
use lock_mysql::MysqlBackend;

use crate::{
    shared_locks::{self, reader},
    support::{Kind, Server, TIMEOUT, held},
};

async fn connect(server: &Server) -> MysqlBackend {
    MysqlBackend::connect(server.options().connect_timeout(TIMEOUT)).await.unwrap()
}

on_both!(readers_and_writers_take_turns, flavor = "multi_thread");
async fn readers_and_writers_take_turns(kind: Kind) {
    let server = &Server::start(kind, &[]);
    let client = async || connect(server).await;
    let clients = [client().await, client().await, client().await, client().await];
    shared_locks::all_who_fit_are_notified(&clients).await;
    let lasts = "SELECT deadline > UTC_TIMESTAMP() + INTERVAL 1 DAY FROM polylock WHERE name = 'renewed'";
    shared_locks::the_stand_in_has_the_latest_deadline(&clients[0], || server.sql(lasts) == "1\n").await;
    shared_locks::each_claim_in_a_batch_gets_its_own_answer(&clients[0]).await;
    shared_locks::the_permit_of_a_dead_holder_passes_on(&clients[0]).await;
    shared_locks::evicting_the_stand_in_owner_evicts_all_shared_holders(&clients[0]).await;

    server.sql("UPDATE polylock_share SET deadline = '1970-01-01' WHERE name <> 'other'");
    client().await;
    assert_eq!(server.sql("SELECT name FROM polylock_share"), "other\n", "dead readers are deleted");

    let holder = reader("read only");
    held(&clients[0], &holder).await;
    server.sql("GRANT ALL ON *.* TO 'locks'@'127.0.0.1'; SET GLOBAL read_only = 1");
    let administrator = client().await;
    administrator.renew(&holder).await.unwrap_err();
    administrator.acquire(&reader("read only")).await.unwrap_err();
}

on_both!(a_user_who_may_not_create_their_table_keeps_exclusive_locks);
async fn a_user_who_may_not_create_their_table_keeps_exclusive_locks(kind: Kind) {
    let server = &Server::start(kind, &[]);
    let grant = |table: &str| {
        let mut lines = include_str!("../../README.md").lines();
        let line = lines.find(|line| line.starts_with("GRANT ") && line.contains(&format!("app.{table} ")));
        server.sql(&line.unwrap().replace('%', "127.0.0.1"));
    };
    server.sql(&server.options().migration());
    server.sql("DROP TABLE polylock_share; REVOKE ALL PRIVILEGES, GRANT OPTION FROM 'locks'@'127.0.0.1'");
    grant("polylock");
    grant("polylock_queue");
    let backend = connect(server).await;
    shared_locks::only_exclusive_locks_work(&backend).await;
    server.sql(&server.options().migration());
    shared_locks::only_exclusive_locks_work(&backend).await;
    grant("polylock_share");
    shared_locks::each_claim_in_a_batch_gets_its_own_answer(&connect(server).await).await;
}
