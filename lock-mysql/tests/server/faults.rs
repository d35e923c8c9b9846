//! Tests servers that have unusual settings, restart, or refuse requests.

use std::{
    future::pending,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use lock_core::{
    ErrorKind,
    backend::{Attempt, Backend, Release, Renewal},
};
use lock_mysql::MysqlBackend;
use tokio::time::timeout;

use crate::support::{
    Kind, Server, Session, TIMEOUT, busy, claim, held, lasting, subscribed, until_answered,
};

/// Acquires, renews, hands over and releases a lock, with two clients.
async fn works(holder: &impl Backend, waiter: &impl Backend, name: &str) {
    let (ours, theirs) = (claim(name), claim(name));
    let token = held(holder, &ours).await.token;
    assert!(matches!(holder.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    let notification = subscribed(waiter, &theirs).await;
    assert_eq!(holder.release(&ours).await.unwrap(), Release::Removed);
    timeout(TIMEOUT, notification).await.expect("the notification");
    assert!(held(waiter, &theirs).await.token > token);
    assert_eq!(waiter.release(&theirs).await.unwrap(), Release::Removed);
}

on_both!(the_defaults_of_the_server_do_not_matter);
async fn the_defaults_of_the_server_do_not_matter(kind: Kind) {
    let server = Server::start(
        kind,
        &[
            "--transaction-isolation=SERIALIZABLE",
            "--init-connect=SET autocommit = 0, time_zone = '-08:00'",
            "--default-time-zone=+05:00",
            "--character-set-server=latin1",
            "--sql-mode=ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH",
            "--innodb-rollback-on-timeout=ON",
            "--log-bin",
            "--binlog-format=MIXED",
        ],
    );
    let (first, second) = (server.backend().await, server.backend().await);
    works(&first, &second, "a").await;
    let short = claim("b");
    let mut short = short.clone();
    short.lease = Duration::from_millis(300);
    let end = held(&first, &short).await.lease.end();
    let next = claim("b").queued(false);
    while let Attempt::Busy(_) = second.acquire(&next).await.unwrap() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(lock_core::backend::Moment::now() >= end);
}

on_both!(a_statement_limit_of_the_server_does_not_end_a_wait);
async fn a_statement_limit_of_the_server_does_not_end_a_wait(kind: Kind) {
    let limit = match kind {
        Kind::MariaDb => "--max-statement-time=1",
        Kind::Oracle => "--max-execution-time=1000",
    };
    let server = Server::start(kind, &[limit]);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let (ours, theirs) = (claim("a"), claim("a"));
    held(&holder, &ours).await;
    let mut notification = subscribed(&waiter, &theirs).await;
    // The claim may be woken spuriously whenever the server's statement timeout ends the listener's wait.
    let since = Instant::now();
    while since.elapsed() < Duration::from_millis(2500) {
        if timeout(Duration::from_millis(100), &mut notification).await.is_ok() {
            notification = busy(&waiter, &theirs).await.notification.expect("a notification");
        }
    }
    holder.release(&ours).await.unwrap();
    timeout(TIMEOUT, notification).await.expect("the notification");
    held(&waiter, &theirs).await;
}

on_both!(a_row_that_another_transaction_has_locked_is_an_error_in_time);
async fn a_row_that_another_transaction_has_locked_is_an_error_in_time(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    let ours = claim("a");
    held(&backend, &ours).await;
    let row_lock = server.lock_row("a").await;
    let since = Instant::now();
    let error = backend.renew(&ours).await.unwrap_err();
    assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Unavailable, true), "{error}");
    // Allow extra time, because MySQL checks for expired lock waits only once a second.
    assert!(since.elapsed() < Duration::from_secs(6), "{:?}", since.elapsed());
    assert!(error.to_string().contains("another transaction"), "{error}");
    held(&backend, &claim("b")).await;
    row_lock.release();
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
}

on_both!(a_read_only_server_is_a_transient_error);
async fn a_read_only_server_is_a_transient_error(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = server.backend().await;
    let ours = claim("a");
    held(&backend, &ours).await;
    server.sql("SET GLOBAL read_only = 1");
    for _ in 0..3 {
        let error = backend.renew(&ours).await.unwrap_err();
        assert_eq!((error.kind(), error.is_transient()), (ErrorKind::Unavailable, true), "{error}");
        assert!(backend.acquire(&claim("b")).await.unwrap_err().is_transient());
        assert!(backend.release(&ours).await.unwrap_err().is_transient());
    }
    server.sql("SET GLOBAL read_only = 0");
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    held(&backend, &claim("b")).await;
}

on_both!(waiting_claims_ask_again_when_their_connection_or_the_server_is_killed);
async fn waiting_claims_ask_again_when_their_connection_or_the_server_is_killed(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let (ours, theirs) = (lasting("a"), lasting("a"));
    held(&holder, &ours).await;
    let notification = subscribed(&waiter, &theirs).await;
    server.sql(&format!("KILL {}", server.sessions(Session::is_listener)[0].id));
    timeout(TIMEOUT, notification).await.expect("the notification");
    let notification = subscribed(&waiter, &theirs).await;
    server.kill();
    timeout(TIMEOUT, notification).await.expect("the notification");
    server.restart();
    assert!(matches!(until_answered(|| holder.renew(&ours)).await, Renewal::Kept(_)));
    assert!(matches!(until_answered(|| waiter.acquire(&theirs)).await, Attempt::Busy(_)), "two hold");
    let notification = subscribed(&waiter, &theirs).await;
    until_answered(|| holder.status(&ours.name)).await;
    assert_eq!(holder.release(&ours).await.unwrap(), Release::Removed);
    timeout(TIMEOUT, notification).await.expect("the notification");
    held(&waiter, &theirs).await;
}

on_both!(dropped_requests_leave_no_transaction_and_no_lock, flavor = "multi_thread", worker_threads = 2);
async fn dropped_requests_leave_no_transaction_and_no_lock(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = MysqlBackend::connect(server.options().connections(2).unwrap()).await.unwrap();
    let other = server.backend().await;
    let holder = claim("held");
    held(&other, &holder).await;
    for round in 0..100_u64 {
        let (free, waiting) = (claim("free"), claim("held"));
        let limit = Duration::from_micros(round * 37 % 3000);
        let _ = timeout(limit, backend.acquire(&free)).await;
        backend.release(&free).await.unwrap();
        let _ = timeout(limit, backend.acquire(&waiting)).await;
        let _ = timeout(limit, backend.release(&waiting)).await;
        backend.release(&waiting).await.unwrap();
        // After the release, the dropped acquire has no effect any more.
        let next = claim("free").queued(false);
        held(&other, &next).await;
        other.release(&next).await.unwrap();
    }
    // A dropped release may still be running. InnoDB refreshes `innodb_trx` only if nobody has read it for 100 ms.
    let since = Instant::now();
    while server.sql("SELECT COUNT(*) FROM information_schema.innodb_trx").trim() != "0" {
        assert!(since.elapsed() < TIMEOUT, "a transaction is left");
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    assert_eq!(server.sql("SELECT COUNT(*) FROM polylock_queue").trim(), "0");
    assert_eq!(server.sql("SELECT waiting FROM polylock WHERE name = 'held'").trim(), "0");
}

on_both!(concurrent_requests_for_new_names_never_fail, flavor = "multi_thread", worker_threads = 2);
async fn concurrent_requests_for_new_names_never_fail(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend =
        std::sync::Arc::new(MysqlBackend::connect(server.options().connections(20).unwrap()).await.unwrap());
    for round in 0..5 {
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..40 {
            let (backend, name) = (backend.clone(), format!("{round}/{}", number % 8));
            tasks.spawn(async move {
                matches!(
                    backend.acquire(&claim(&name).queued(number % 2 == 0)).await.unwrap(),
                    Attempt::Held(_)
                )
            });
        }
        let holders = tasks.join_all().await.into_iter().filter(|held| *held).count();
        assert_eq!(holders, 8, "one for each name");
    }
}

on_both!(a_waiting_process_of_another_user_is_not_notified_but_gets_the_lock);
async fn a_waiting_process_of_another_user_is_not_notified_but_gets_the_lock(kind: Kind) {
    let server = Server::start(kind, &[]);
    let holder = server.backend().await;
    let others = server.url().replace("locks", "others");
    let waiter = crate::support::connect(&others).await.unwrap();
    let (ours, theirs) = (claim("a"), claim("a"));
    held(&holder, &ours).await;
    let notification = subscribed(&waiter, &theirs).await;
    holder.release(&ours).await.unwrap();
    assert!(timeout(Duration::from_millis(300), notification).await.is_err(), "nobody may notify it");
    held(&waiter, &theirs).await;
}

on_both!(many_processes_are_notified_at_once);
async fn many_processes_are_notified_at_once(kind: Kind) {
    let server = Server::start(kind, &[]);
    let holder = server.backend().await;
    let waiters = join_all((0..10).map(|_| server.backend())).await;
    let hand_overs = async {
        for _ in 0..20 {
            join_all(waiters.iter().zip(0..).map(async |(waiter, number)| {
                let (ours, theirs) = (claim(&format!("{number}")), claim(&format!("{number}")));
                held(&holder, &ours).await;
                let notification = busy(waiter, &theirs).await.notification.expect("a notification");
                holder.release(&ours).await.unwrap();
                if !matches!(timeout(TIMEOUT / 10, notification).await, Ok(Some(_))) {
                    // No grant has arrived, because the listener has only just connected or has missed the
                    // notification. Repeat the acquire instead.
                    held(waiter, &theirs).await;
                }
                waiter.release(&theirs).await.unwrap();
            }))
            .await;
        }
    };
    // On MariaDB, a KILL QUERY and a SLEEP can block each other for two seconds, which also stalls all other SLEEPs and
    // KILLs.
    timeout(TIMEOUT, hand_overs).await.expect("no notification blocks the others");
}

on_both!(every_waiting_claim_asks_again_when_the_holders_lease_ends);
async fn every_waiting_claim_asks_again_when_the_holders_lease_ends(kind: Kind) {
    let server = Server::start(kind, &[]);
    let leased = |seconds| {
        let mut claim = claim("a");
        claim.lease = Duration::from_secs(seconds);
        claim
    };
    // Give the second waiter a long lease, so that it never has to extend its place in the queue during the test.
    let (ours, first, second) = (leased(5), leased(6), leased(90));
    let waiter = server.backend().await;
    let since = Instant::now();
    // The backends of the holder and the first waiter are dropped immediately, as if their processes had died.
    let token = held(&server.backend().await, &ours).await.token;
    busy(&server.backend().await, &first).await;
    let mut busy = busy(&waiter, &second).await;
    assert!(busy.retry_within <= ours.lease, "{busy:?}");
    let grant = loop {
        let notification = busy.notification.unwrap_or_else(|| Box::pin(pending()));
        let _ = timeout(busy.retry_within, notification).await;
        match waiter.acquire(&second).await.unwrap() {
            Attempt::Held(grant) => break grant,
            Attempt::Busy(again) => busy = again,
            other => panic!("{other:?}"),
        }
    };
    assert!(grant.token > token);
    let took = since.elapsed();
    assert!(took >= first.lease && took < second.lease / 6, "{took:?}");
}
