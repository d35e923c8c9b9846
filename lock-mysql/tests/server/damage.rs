//! Tests tables that have lost a key or their engine, as happens during a restore.

use futures_util::future::join_all;
use lock_core::{
    Error, Locks, Options,
    backend::{Backend, Shares},
};
use lock_mysql::{Fence, MysqlBackend};
use sqlx::Connection;

use crate::{
    records::written,
    support::{Kind, Server, TIMEOUT, busy, held, lasting},
};

/// Makes a table accept any number of rows for one lock, as MySQL's generated primary key does.
const OTHER_KEY: &str = "DROP PRIMARY KEY, ADD id BIGINT AUTO_INCREMENT INVISIBLE PRIMARY KEY";

/// Runs the repair statements at the end of an error message or a remedy.
fn repair(server: &Server, advice: &str) {
    let (_, steps) = advice.split_once("run: ").expect(advice);
    assert!(!steps.contains("DROP TABLE"), "{advice}");
    let steps = steps.split("Keep the table").next().unwrap();
    server.sql("DROP TABLE IF EXISTS polylock_damaged");
    server
        .sql(&steps.replace("then the SQL from `polylock schema`, and then:", &server.options().migration()));
}

#[track_caller]
fn assert_names(error: &Error, table: &str) {
    let text = error.to_string();
    assert!(!error.is_transient() && text.contains(&format!("`{table}`")), "{text}");
}

/// Hands locks over, writes records and takes shares.
async fn assert_locks_work(server: &Server) {
    let backend = server.backend().await;
    for name in ["a", "b"] {
        let (first, second) = (lasting(name), lasting(name));
        let token = held(&backend, &first).await.token;
        written(&backend, &first, "").await;
        busy(&backend, &second).await;
        backend.release(&first).await.unwrap();
        assert!(held(&backend, &second).await.token > token);
        held(&backend, &lasting("shared").sharing(Shares::ONE)).await;
    }
    assert_eq!(backend.server_info().await.unwrap().findings, []);
}

on_both!(a_connected_client_gets_no_lock_while_the_primary_key_is_missing);
async fn a_connected_client_gets_no_lock_while_the_primary_key_is_missing(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (backend, ours, free) = (server.backend().await, lasting("held"), lasting("free"));
    let write = written(&backend, &ours, "").await;
    let token = held(&backend, &free).await.token;
    backend.release(&free).await.unwrap();
    server.sql("ALTER TABLE polylock DROP PRIMARY KEY");
    for name in ["held", "free", "new"] {
        for claim in
            [lasting(name).fresh(true), lasting(name).fresh(false), lasting(name).sharing(Shares::ONE)]
        {
            assert_names(&backend.acquire(&claim).await.unwrap_err(), "polylock");
        }
    }
    let batch: Vec<_> = (0..8).map(|number| lasting(&number.to_string()).fresh(true)).collect();
    for answer in join_all(batch.iter().map(|claim| backend.acquire(claim))).await {
        assert_names(&answer.unwrap_err(), "polylock");
    }
    assert_names(&backend.renew(&ours).await.unwrap_err(), "polylock");
    assert_names(&backend.write_record(&ours, &write).await.unwrap_err(), "polylock");
    assert_names(&backend.raise_token(&free.name, token).await.unwrap_err(), "polylock");
    assert_names(&MysqlBackend::connect(server.options()).await.unwrap_err(), "polylock");

    // The restore can still add the key, because no request has inserted a duplicate.
    server.sql("ALTER TABLE polylock ADD PRIMARY KEY (name)");
    busy(&backend, &lasting("held")).await;
    held(&backend, &lasting("free")).await;
}

on_both!(each_damage_fails_a_request_and_has_a_repair_that_works);
async fn each_damage_fails_a_request_and_has_a_repair_that_works(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (backend, ours) = (server.backend().await, lasting("a"));
    let write = written(&backend, &ours, "").await;
    held(&backend, &lasting("b").sharing(Shares::ONE)).await;
    let damages = [
        ("polylock", "DROP PRIMARY KEY, ADD PRIMARY KEY (name, used)"),
        ("polylock", "DROP PRIMARY KEY, ADD PRIMARY KEY (name(2))"),
        ("polylock", "ADD UNIQUE KEY (fence)"),
        ("polylock", "ENGINE=MyISAM"),
        ("polylock_queue", "DROP PRIMARY KEY"),
        ("polylock_queue", "DROP KEY turn"),
        ("polylock_share", OTHER_KEY),
        ("polylock_record", "DROP PRIMARY KEY"),
        ("polylock_record", "ENGINE=MyISAM"),
    ];
    for (number, (table, damage)) in damages.into_iter().enumerate() {
        let request = async || match table {
            "polylock_record" => backend.write_record(&ours, &write).await.map(drop),
            "polylock_share" => backend.acquire(&lasting("b").sharing(Shares::ONE)).await.map(drop),
            // The insert of a new name does not use this index, but leaving the queue does.
            _ if damage == "DROP KEY turn" => backend.release(&lasting("a")).await.map(drop),
            _ => backend.acquire(&lasting(&number.to_string())).await.map(drop),
        };
        // Sleep until the next second of the server's clock, because a connection checks the catalog only once per
        // second. Also outlast the 50 ms for which inserts rely on an earlier check.
        server.sql(&format!("ALTER TABLE {table} {damage}; DO SLEEP(1.06 - MICROSECOND(NOW(6)) / 1e6)"));
        let error = request().await.expect_err(damage);
        assert_names(&error, table);
        let findings = backend.server_info().await.unwrap().findings;
        let agrees =
            matches!(&findings[..], [one] if one.is_error && error.to_string().ends_with(&one.remedy));
        assert!(agrees, "{error}: {findings:#?}");
        repair(&server, &error.to_string());
        request().await.expect(damage);
    }
    assert_eq!(backend.server_info().await.unwrap().findings, []);
    server.sql("ALTER TABLE polylock_share DROP evicted");
    let findings = backend.server_info().await.unwrap().findings;
    assert!(matches!(&findings[..], [one] if one.problem.contains("column `evicted`")), "{findings:#?}");
}

on_both!(an_extra_unique_key_is_refused_only_if_two_rows_can_collide_on_it);
async fn an_extra_unique_key_is_refused_only_if_two_rows_can_collide_on_it(kind: Kind) {
    let server = Server::start(kind, &[]);
    server.sql(&server.options().migration());
    for (table, columns) in [
        ("polylock", "(owner)"),
        ("polylock", "(name(2))"),
        ("polylock", "(tenant), ADD tenant INT DEFAULT 1"),
        ("polylock", "(copied), ADD copied BIGINT AS (fence) STORED"),
        ("polylock_queue", "(name, label)"),
    ] {
        server.sql(&format!("ALTER TABLE {table} ADD UNIQUE KEY extra {columns}"));
        assert_names(&MysqlBackend::connect(server.options()).await.expect_err(columns), table);
        server.sql(&format!("ALTER TABLE {table} DROP KEY extra"));
    }

    server.sql(
        "ALTER TABLE polylock ADD id SERIAL, ADD note INT UNIQUE, ADD UNIQUE KEY (fence, name);
         ALTER TABLE polylock_queue ADD id SERIAL, ADD UNIQUE KEY (owner, name);
         ALTER TABLE polylock_share ADD id SERIAL;
         ALTER TABLE polylock_record ADD id CHAR(36) NOT NULL UNIQUE;
         ALTER TABLE polylock_record ALTER id SET DEFAULT (UUID())",
    );
    assert_locks_work(&server).await;
}

on_both!(a_surrogate_primary_key_works_while_the_original_key_is_unique);
async fn a_surrogate_primary_key_works_while_the_original_key_is_unique(kind: Kind) {
    let server = Server::start(kind, &[]);
    server.sql(&server.options().migration());
    for (table, key) in [
        ("polylock", "name"),
        ("polylock_queue", "name, owner"),
        ("polylock_share", "name, owner"),
        ("polylock_record", "name, record_key"),
    ] {
        server.sql(&format!("ALTER TABLE {table} {OTHER_KEY}, ADD UNIQUE KEY original ({key})"));
    }
    assert_locks_work(&server).await;
    server.sql("ALTER TABLE polylock DROP KEY original");
    assert_names(&MysqlBackend::connect(server.options()).await.unwrap_err(), "polylock");
}

on_both!(a_changed_key_gives_no_second_holder_before_the_catalog_is_read_again);
async fn a_changed_key_gives_no_second_holder_before_the_catalog_is_read_again(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    held(&backend, &lasting("a")).await;
    server.sql(&format!("ALTER TABLE polylock {OTHER_KEY}"));
    for _ in 0..3 {
        assert_names(&backend.acquire(&lasting("a")).await.unwrap_err(), "polylock");
    }
}

on_both!(the_repair_in_the_readme_keeps_the_largest_token);
async fn the_repair_in_the_readme_keeps_the_largest_token(kind: Kind) {
    const LARGEST: u64 = 1 << 52;
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    server.sql(&format!(
        "ALTER TABLE polylock {OTHER_KEY};
         INSERT INTO polylock (name, fence) VALUES ('a', 1), ('a', {LARGEST}), ('a', 2)"
    ));
    assert_names(&backend.acquire(&lasting("a")).await.unwrap_err(), "polylock");
    // Expire all leases, as if the operator had waited for them to end.
    server.sql("UPDATE polylock SET deadline = '1970-01-01'");
    let (_, section) = include_str!("../../README.md").split_once("## Repairing a damaged table").unwrap();
    let steps = section.split("```").nth(1).unwrap().strip_prefix("sql").unwrap();
    server.sql(&steps.replace("-- Run the output of `polylock schema` here.", &server.options().migration()));
    assert!(held(&backend, &lasting("a")).await.token.value() > LARGEST);
    busy(&backend, &lasting("a")).await;
}

on_both!(a_transaction_is_not_fenced_by_a_damaged_table);
async fn a_transaction_is_not_fenced_by_a_damaged_table(kind: Kind) {
    let server = Server::start(kind, &[]);
    let locks =
        Locks::with_options(server.backend().await, Options::default().with_ttl(4 * TIMEOUT)).unwrap();
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let mut application = server.application().await;
    let mut fence = async || {
        let mut transaction = application.begin().await.unwrap();
        let fenced = guard.fence(&mut transaction).await;
        transaction.commit().await.unwrap();
        fenced
    };
    fence().await.unwrap();
    for damage in ["DROP PRIMARY KEY", OTHER_KEY] {
        server.sql(&format!("ALTER TABLE polylock_fence {damage}"));
        let error = fence().await.unwrap_err();
        assert_names(&error, "polylock_fence");
        repair(&server, &error.to_string());
        fence().await.unwrap();
    }
}
