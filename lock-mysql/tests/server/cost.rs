//! Tests how many requests and row reads a lock costs, using the server's own counters.

use lock_core::backend::Backend;
use tokio::time::timeout;

use crate::support::{Kind, Server, TIMEOUT, busy, claim, held, lasting, until};

/// Counts the requests that the server answers, without those that read the counter.
struct Requests<'a> {
    server: &'a Server,
    own: u32,
}

impl<'a> Requests<'a> {
    fn of(server: &'a Server) -> Self {
        let mut requests = Self { server, own: 0 };
        let (first, second) = (requests.count(), requests.count());
        requests.own = second - first;
        requests
    }

    fn count(&self) -> u32 {
        self.server.status("Questions")
    }

    async fn during(&self, work: impl Future<Output = ()>) -> u32 {
        let before = self.count();
        work.await;
        (self.count() - before).saturating_sub(self.own)
    }
}

on_both!(an_uncontended_acquire_and_its_release_are_two_requests);
async fn an_uncontended_acquire_and_its_release_are_two_requests(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    let acquire_and_release = async || {
        let claim = claim("a");
        held(&backend, &claim).await;
        backend.release(&claim).await.unwrap();
    };
    // Warm up, so that the row exists and the statements are prepared before counting begins.
    acquire_and_release().await;
    acquire_and_release().await;
    // Take the median, because a count can include the late logout of the client that reads the counter.
    let mut counts = [0; 5];
    for count in &mut counts {
        *count = Requests::of(&server).during(acquire_and_release()).await;
    }
    counts.sort_unstable();
    assert_eq!(counts[2], 2, "{counts:?}");
}

/// Returns how many rows the server reads during `work`.
async fn rows_read(server: &Server, work: impl Future<Output = ()>) -> u32 {
    let read = || -> u32 {
        let kinds = ["key", "next", "prev", "first", "last", "rnd", "rnd_next"];
        kinds.iter().map(|kind| server.status(&format!("Handler_read_{kind}"))).sum()
    };
    let (first, second) = (read(), read());
    work.await;
    (read() - second).saturating_sub(second - first)
}

const MANY: usize = 300;

on_both!(a_request_reads_no_more_rows_when_many_claims_wait);
async fn a_request_reads_no_more_rows_when_many_claims_wait(kind: Kind) {
    // Use enough claims to dwarf the fixed cost. Each acquire may also check the keys, for which MySQL reads about a
    // hundred rows of its catalog.
    const MANY: usize = 1500;
    let server = Server::start(kind, &[]);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let ours = lasting("a");
    held(&holder, &ours).await;
    let theirs: Vec<_> = (0..MANY).map(|_| lasting("a")).collect();
    for claim in &theirs {
        busy(&waiter, claim).await;
    }
    let requests = async {
        // A waiting claim asks again, another one tries, and the lock is handed over.
        busy(&waiter, &theirs[MANY / 2]).await;
        busy(&holder, &lasting("a").queued(false)).await;
        holder.release(&ours).await.unwrap();
        held(&waiter, &theirs[0]).await;
    };
    let read = rows_read(&server, requests).await;
    assert!(read < MANY as u32 / 3, "{read} rows");
}

on_both!(a_lock_is_found_by_its_name_in_a_table_with_a_surrogate_primary_key);
async fn a_lock_is_found_by_its_name_in_a_table_with_a_surrogate_primary_key(kind: Kind) {
    const ROWS: u32 = 2000;
    let server = Server::start(kind, &[]);
    server.sql(&server.options().migration());
    let rows: Vec<_> = (0..ROWS).map(|number| format!("('{number}', 1)")).collect();
    server.sql(&format!(
        "ALTER TABLE polylock DROP PRIMARY KEY, ADD id BIGINT AUTO_INCREMENT PRIMARY KEY, ADD UNIQUE KEY (name);
         INSERT INTO polylock (name, fence) VALUES {}",
        rows.join(", ")
    ));
    let (backend, ours, theirs) = (server.backend().await, lasting("7").fresh(true), lasting("7"));
    let requests = async {
        held(&backend, &ours).await;
        backend.renew(&ours).await.unwrap();
        busy(&backend, &theirs).await;
        backend.release(&ours).await.unwrap();
        held(&backend, &theirs).await;
    };
    let read = rows_read(&server, requests).await;
    assert!(read < ROWS / 2, "{read} rows");
}

on_both!(a_notification_reads_no_more_rows_when_many_locks_are_waited_for);
async fn a_notification_reads_no_more_rows_when_many_locks_are_waited_for(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let (mut ours, mut notifications) = (Vec::new(), Vec::new());
    for number in 0..MANY {
        ours.push(lasting(&number.to_string()));
        held(&holder, &ours[number]).await;
        notifications.push(busy(&waiter, &lasting(&number.to_string())).await.notification);
    }
    until("the listener", || server.listeners() == 1).await;
    let (holding, notification) = (&ours[MANY / 2], notifications[MANY / 2].take().unwrap());
    let handing_over = async {
        holder.release(holding).await.unwrap();
        timeout(TIMEOUT, notification).await.expect("the notification").expect("the lock");
    };
    let read = rows_read(&server, handing_over).await;
    assert!(read < MANY as u32 / 3, "{read} rows");
}
