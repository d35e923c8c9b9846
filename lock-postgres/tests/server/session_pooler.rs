//! Tests PgBouncer in session mode, which gives a connection a session only when it sends its first statement.

use std::sync::Arc;

use lock_conformance::{
    servers::PgBouncer,
    support::{TIMEOUT, held, until},
};
use lock_core::backend::{Backend, BackgroundThread, Release, Renewal, Url};
use tokio::{task::JoinSet, time::timeout};

use crate::support::claim;

/// The size of the pool for the database `by_session`.
const SESSIONS: usize = 3;

fn url(pooler: &PgBouncer, options: &str) -> Url {
    let url = format!("postgres://locks:secret@{}/by_session?tls=off&connect_timeout=30", pooler.address());
    Url::parse(&(url + options)).unwrap()
}

/// Starts as many clients together as the pool has sessions.
async fn fill(pooler: &PgBouncer, options: &str) -> Vec<Arc<dyn Backend>> {
    let clients: JoinSet<_> =
        (0..SESSIONS).map(|_| (lock_postgres::DRIVER.connect)(url(pooler, options))).collect();
    clients.join_all().await.into_iter().map(|client| client.unwrap().into()).collect()
}

#[tokio::test]
async fn holders_that_fill_the_pool_renew_beside_a_blocked_runtime_and_release() {
    let (pooler, thread) = (PgBouncer::start().unwrap(), BackgroundThread::shared().unwrap());
    for options in [String::new(), format!("&listen={}", pooler.server.address())] {
        let clients = fill(&pooler, &options).await;
        for client in &clients {
            let ours = claim("a");
            held(client, &ours).await;
            let ((answer, renewed), renewer, claim) =
                (std::sync::mpsc::channel(), client.clone(), ours.clone());
            thread.runtime().spawn(async move { answer.send(renewer.renew(&claim).await) });
            assert!(matches!(renewed.recv_timeout(TIMEOUT), Ok(Ok(Renewal::Kept(_)))));
            assert_eq!(timeout(TIMEOUT, client.release(&ours)).await.unwrap().unwrap(), Release::Removed);
        }
        for client in clients {
            client.close().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_of_a_burst_waits_on_a_connection_without_a_session() {
    let pooler = PgBouncer::start().unwrap();
    let clients = fill(&pooler, "").await;
    let work = |number: u32| {
        let client = clients[0].clone();
        async move {
            for _ in 0..20 {
                let ours = claim(&number.to_string());
                held(&client, &ours).await;
                assert!(matches!(client.renew(&ours).await.unwrap(), Renewal::Kept(_)));
                client.release(&ours).await.unwrap();
            }
        }
    };
    timeout(TIMEOUT, (0..10).map(work).collect::<JoinSet<_>>().join_all()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_takes_many_locks_gets_a_second_session() {
    let pooler = PgBouncer::start().unwrap();
    let client = (lock_postgres::DRIVER.connect)(url(&pooler, "")).await.unwrap();
    for number in 0..20 {
        held(&client, &claim(&number.to_string())).await;
    }
    let in_use =
        "SELECT count(*) FROM pg_stat_activity WHERE usename = 'locks' AND query NOT IN ('', 'DISCARD ALL')";
    until("two sessions are in use", || pooler.server.sql(in_use).unwrap() == "2\n").await;
}
