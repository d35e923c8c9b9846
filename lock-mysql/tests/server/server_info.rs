//! Tests what `polylock check` says about the state of a server.

use std::fs;

use lock_core::backend::Backend;

use crate::support::{Kind, Server, claim, held, until};

on_both!(risks_of_later_failures_are_reported);
async fn risks_of_later_failures_are_reported(kind: Kind) {
    let server = Server::start(kind, &["--log-bin=log", "--server-id=1", "--binlog-format=ROW"]);
    let backend = server.backend().await;
    held(&backend, &claim("a")).await;
    assert_eq!(backend.server_info().await.unwrap().findings, []);
    let only = async |words: &str| {
        let mut found = backend.server_info().await.unwrap().findings;
        assert!(matches!(&found[..], [one] if one.problem.contains(words)), "{words}: {found:#?}");
        found.remove(0).remedy
    };
    server.sql("CREATE TRIGGER audit BEFORE UPDATE ON polylock FOR EACH ROW SET @changed = 1");
    server.sql(&only("the trigger `audit`").await);
    server.sql("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS 5");
    only("max_user_connections").await;
    server.sql("ALTER USER 'locks'@'127.0.0.1' WITH MAX_USER_CONNECTIONS 0");
    server.sql("UPDATE polylock SET fence = fence + 3600000000");
    only("behind the last fencing token").await;
    server.sql("UPDATE polylock SET fence = 1");
    let row_lock = server.lock_row("a").await;
    only("the row of \"a\" locked").await;
    row_lock.release();

    server.sql("GRANT REPLICATION SLAVE ON *.* TO 'locks'@'127.0.0.1'");
    // Delete `auto.cnf`, so that the replica gets its own UUID. All test servers are copies of one data directory.
    let replica =
        Server::start_on(kind, &["--server-id=2"], |data| drop(fs::remove_file(data.join("auto.cnf"))));
    let source = format!(
        "MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'locks', MASTER_PASSWORD = 's3cr3t'",
        server.port
    );
    replica.sql(&match kind {
        Kind::MariaDb => format!("CHANGE MASTER TO {source}; START REPLICA IO_THREAD"),
        Kind::Oracle => {
            let source = source.replace("MASTER", "SOURCE");
            format!(
                "CHANGE REPLICATION SOURCE TO {source}, GET_SOURCE_PUBLIC_KEY = 1; START REPLICA IO_THREAD"
            )
        }
    });
    until("the replica", || !server.sessions(|session| session.command.starts_with("Binlog")).is_empty())
        .await;
    only("has replicas").await;
}
