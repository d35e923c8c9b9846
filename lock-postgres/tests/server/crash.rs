//! Tests that a server crash can lose only one kind of write: a release that leaves the lock free.

use std::{process::Command, time::Duration};

use lock_conformance::{
    Server, ServerAction,
    servers::Postgres,
    support::{busy, held, held_eventually, until_answered},
};
use lock_core::backend::{Backend, Claim};
use lock_postgres::PostgresBackend;

use crate::{
    prepared::warm_up,
    support::{backend, claim},
};

/// Stops the WAL writer, which would otherwise flush asynchronous commits in the background.
fn stop_writer(server: &Postgres) {
    let writer = server.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'").unwrap();
    assert!(Command::new("kill").args(["-STOP", writer.trim()]).status().unwrap().success());
}

/// Returns whether the claim holds its lock after a crash.
async fn holds_after_crash(server: &Postgres, backend: &PostgresBackend, claim: &Claim) -> bool {
    server.act(ServerAction::Kill).unwrap();
    server.act(ServerAction::Start).unwrap();
    let status = until_answered(|| backend.status(&claim.name)).await;
    status.holders.first().is_some_and(|holder| holder.owner == Some(claim.owner))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_release_does_not_wait_for_the_disk_and_every_grant_does() {
    let server = &Postgres::start(&["autovacuum=off", "bgwriter_lru_maxpages=0"]).unwrap();
    let backend = &backend(server, "polylock").await;
    for is_prepared in [false, true] {
        let take = async |name: &str| {
            let ours = claim(&format!("{name}-{is_prepared}")).fresh(true);
            if is_prepared {
                warm_up(backend, ours.name.as_str()).await;
            }
            stop_writer(server);
            let token = held(backend, &ours).await.token;
            (claim(ours.name.as_str()).fresh(true), ours, token)
        };

        let (next, first, token) = take("plain").await;
        backend.release(&first).await.unwrap();
        assert!(holds_after_crash(server, backend, &first).await, "the release is lost");
        backend.acquire(&Claim::new(first.name, first.owner, Duration::from_millis(1))).await.unwrap();
        assert!(held_eventually(backend, &next).await.token > token, "the lock ends with its lease");

        let (next, first, _) = take("taken-again").await;
        backend.release(&first).await.unwrap();
        held(backend, &next).await;
        assert!(holds_after_crash(server, backend, &next).await);

        let (next, first, _) = take("handed-over").await;
        busy(backend, &next).await;
        backend.release(&first).await.unwrap();
        assert!(holds_after_crash(server, backend, &next).await);
    }
}
