//! Tests the notifications of waiting claims.

use lock_conformance::{
    servers::Postgres,
    support::{TIMEOUT, busy, held},
};
use lock_core::backend::{Backend, Release};
use tokio::time::timeout;

use crate::support::{backend, claim};

#[tokio::test(flavor = "multi_thread")]
async fn claims_are_notified_although_tickets_begin_again() {
    let server = &Postgres::start(&[]).unwrap();
    let backend = backend(server, "tickets").await;
    let mut holder = claim("a");
    held(&backend, &holder).await;
    for _ in 0..3 {
        let next = claim("a");
        let notification = busy(&backend, &next).await.notification.unwrap();
        assert_eq!(backend.release(&holder).await.unwrap(), Release::Removed);
        timeout(TIMEOUT, notification).await.unwrap().expect("the lock");
        holder = next;
        // Restart the tickets at 1, as an upgrade by logical replication does.
        server.sql("ALTER TABLE tickets.queue ALTER COLUMN ticket RESTART").unwrap();
    }
}
