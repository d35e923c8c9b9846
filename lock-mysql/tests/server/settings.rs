//! Locks stay exclusive and durable under unusual server and session settings.

use lock_core::{
    ErrorKind,
    backend::{Backend, Release, Renewal},
    guarantees::Fault,
};
use lock_mysql::MysqlBackend;

use crate::support::{Kind, Server, TIMEOUT, busy, claim, held, lasting};

on_both!(every_answer_is_committed_whatever_a_session_inherits);
async fn every_answer_is_committed_whatever_a_session_inherits(kind: Kind) {
    let server = Server::start(kind, &[]);
    let settings = [
        "SET completion_type = 'CHAIN'",
        "SET completion_type = 'RELEASE'",
        "SET sql_select_limit = 0",
        "SET max_join_size = 1, sql_safe_updates = 1",
        "SET character_set_results = utf16",
        "SET timestamp = 1000000000",
        "START TRANSACTION",
    ];
    for (setting, name) in settings.into_iter().zip(["a", "b", "c", "d", "e", "f", "g"]) {
        server.sql(&format!("SET GLOBAL init_connect = \"{setting}\""));
        let backend = server.backend().await;
        let holders =
            format!("SELECT COUNT(*) FROM polylock WHERE name = '{name}' AND deadline > UTC_TIMESTAMP(6)");
        // The first round creates the row in a transaction. The second round relies on autocommit.
        for _ in 0..2 {
            let mut ours = claim(name);
            ours.lease = 4 * TIMEOUT;
            held(&backend, &ours).await;
            assert_eq!(server.sql(&holders).trim(), "1", "{setting}");
            assert_eq!(backend.status(&ours.name).await.unwrap().holders[0].label, "test", "{setting}");
            assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed, "{setting}");
            assert_eq!(server.sql(&holders).trim(), "0", "{setting}");
        }
    }
}

on_both!(an_administrator_gets_no_lock_on_a_read_only_server);
async fn an_administrator_gets_no_lock_on_a_read_only_server(kind: Kind) {
    let server = Server::start(kind, &[]);
    server.sql("GRANT ALL ON *.* TO 'locks'@'127.0.0.1'; SET GLOBAL read_only = 1");
    let creation = MysqlBackend::connect(server.options()).await.unwrap_err();
    assert_eq!(server.sql("SHOW TABLES"), "");

    server.sql("SET GLOBAL read_only = 0");
    let (backend, mut ours, free) = (server.backend().await, claim("a"), claim("free"));
    ours.lease = 4 * TIMEOUT;
    held(&backend, &ours).await;
    busy(&backend, &claim("a")).await;
    held(&backend, &free).await;
    backend.release(&free).await.unwrap();

    // The primary becomes a replica while the connections stay open.
    server.sql("SET GLOBAL read_only = 1");
    for error in [
        creation,
        backend.acquire(&claim("free").fresh(true)).await.unwrap_err(),
        backend.acquire(&claim("free").fresh(false)).await.unwrap_err(),
        backend.acquire(&claim("new")).await.unwrap_err(),
        backend.renew(&ours).await.unwrap_err(),
        // The release must fail too, because it would hand the lock to the waiter.
        backend.release(&ours).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        assert!(error.to_string().ends_with("connect to the primary"), "{error}");
    }
    assert_eq!(server.backend().await.status(&ours.name).await.unwrap().holders.len(), 1);
    server.sql("SET GLOBAL read_only = 0");
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    held(&backend, &claim("new")).await;
}

/// The server reports success for a commit that no replica has confirmed, so semi-synchronous replication must not
/// count as a guarantee.
#[tokio::test]
async fn semi_synchronous_replication_does_not_make_locks_survive_a_failover() {
    let server = Server::start(Kind::MariaDb, &["--log-bin=log", "--server-id=1"]);
    server.sql("SET GLOBAL rpl_semi_sync_master_timeout = 10, GLOBAL rpl_semi_sync_master_enabled = 1");
    let backend = server.backend().await;
    let unconfirmed = server.status("Rpl_semi_sync_master_no_tx");
    held(&backend, &lasting("a")).await;
    assert!(server.status("Rpl_semi_sync_master_no_tx") > unconfirmed);
    let guarantees = backend.guarantees();
    assert!(!guarantees.exclusion.contains(Fault::Failover) && !guarantees.fencing.contains(Fault::Failover));
}
