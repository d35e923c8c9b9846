//! Tests that concurrent acquires and releases of many locks share statements.

use lock_mysql::MysqlBackend;

use crate::{
    lock_batches::{self, LOCKS, acquire_all, at_once, claims},
    locked_rows,
    support::{Kind, Server, TIMEOUT},
};

/// Connects with a long timeout, because many requests open their connections at the same time.
async fn backend(server: &Server) -> MysqlBackend {
    MysqlBackend::connect(server.options().connect_timeout(TIMEOUT)).await.unwrap()
}

on_both!(many_locks_take_few_statements);
async fn many_locks_take_few_statements(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = backend(&server).await;
    // A new row must have a current date, or the cleanup could delete it before its lock is acquired.
    server.sql("ALTER TABLE polylock ADD CHECK (used > '1970-01-01')");
    let writes = || server.status("Com_update") + server.status("Com_update_multi");
    lock_batches::many_locks_take_few_writes(&server.mysql, &backend, writes).await;
    if kind == Kind::MariaDb {
        let before = server.status("Com_insert");
        at_once(&server.mysql, acquire_all(&backend, &claims("new"))).await;
        let used = server.status("Com_insert") - before;
        assert!(used < LOCKS as u32 / 2, "{used} statements have created {LOCKS} rows");
    }
}

on_both!(a_lock_with_trouble_harms_no_other_in_its_batch);
async fn a_lock_with_trouble_harms_no_other_in_its_batch(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backends = [&backend(&server).await, &backend(&server).await];
    let expire = |name: &str| {
        server.sql(&format!("UPDATE polylock SET deadline = UTC_TIMESTAMP(6) WHERE name = '{name}'"));
    };
    lock_batches::a_lock_with_trouble_harms_no_other(backends, expire, async |name| {
        server.lock_row(name).await
    })
    .await;
}

on_both!(locked_rows_cost_no_other_lock, flavor = "multi_thread");
async fn locked_rows_cost_no_other_lock(kind: Kind) {
    with_locked_rows(kind, 2).await;
}

mod full {
    use crate::support::Kind;

    on_both!(
        #[ignore = "slow: run `cargo xtask test --full`"]
        many_locked_rows_cost_no_other_lock,
        flavor = "multi_thread"
    );
    async fn many_locked_rows_cost_no_other_lock(kind: Kind) {
        super::with_locked_rows(kind, 10).await;
    }
}

async fn with_locked_rows(kind: Kind, connections: u16) {
    let server = Server::start(kind, &[]);
    let options = server.options().connections(connections.into()).unwrap();
    let backend = MysqlBackend::connect(options.connect_timeout(TIMEOUT)).await.unwrap();
    let lock_rows = async || server.lock_rows("name LIKE 'locked%'").await;
    locked_rows::locked_rows_cost_no_other_lock(backend, connections.into(), lock_rows, async |rows| {
        rows.release()
    })
    .await;
}
