//! Tests how many connections a client opens, and that blocked requests do not delay other requests.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use lock_core::{
    Locks,
    backend::{Backend, Claim, Release, Renewal},
};
use lock_mysql::MysqlBackend;
use tokio::{task::JoinSet, time::timeout};

use crate::support::{Kind, RowLock, Server, TIMEOUT, claim, held, subscribed, until, until_answered};

async fn backend_with(server: &Server, connections: u32) -> MysqlBackend {
    let options = server.options().connections(connections).unwrap();
    MysqlBackend::connect(options.connect_timeout(TIMEOUT)).await.unwrap()
}

/// A backend whose two connections stay taken until the test ends, while more requests ask for a locked row.
struct ExhaustedPool<'a> {
    backend: Arc<MysqlBackend>,
    /// A claim that holds another lock.
    holder: Claim,
    row_lock: RowLock<'a>,
    blocked: JoinSet<()>,
    _stuck: JoinSet<()>,
}

impl<'a> ExhaustedPool<'a> {
    /// Sends this many requests for the locked row.
    async fn new(server: &'a Server, requests: usize) -> Self {
        let backend = Arc::new(backend_with(server, 2).await);
        let mut holder = claim("held");
        holder.lease = 2 * TIMEOUT;
        for claim in [&holder, &claim("a")] {
            held(&*backend, claim).await;
        }
        // A request for a locked row frees its connection after a second, whereas a request that sleeps in a trigger
        // keeps it.
        server.sql(
            "CREATE TRIGGER stall BEFORE INSERT ON polylock FOR EACH ROW \
             SET @slept = IF(NEW.name LIKE 'stuck%', SLEEP(300), 0)",
        );
        let mut stuck = JoinSet::new();
        for name in ["stuck-1", "stuck-2"] {
            let backend = backend.clone();
            stuck.spawn(async move { drop(backend.acquire(&claim(name)).await) });
        }
        let sleeping = || server.sessions(|session| session.state == "User sleep").len();
        until("both connections are taken", || sleeping() == 2).await;
        let row_lock = server.lock_row("a").await;
        let mut blocked = JoinSet::new();
        for _ in 0..requests {
            let backend = backend.clone();
            blocked.spawn(async move { drop(backend.acquire(&claim("a")).await) });
        }
        let awake = || server.sessions(|session| session.user == "locks" && session.state != "User sleep");
        until("the spare connection, beside the one for renewals", || awake().len() >= 2).await;
        Self { backend, holder, row_lock, blocked, _stuck: stuck }
    }
}

on_both!(renewals_wait_for_no_other_request);
async fn renewals_wait_for_no_other_request(kind: Kind) {
    let server = Server::start(kind, &[]);
    let mut pool = ExhaustedPool::new(&server, 200).await;
    let renewal = timeout(TIMEOUT, pool.backend.renew(&pool.holder)).await.expect("an answer");
    assert!(matches!(renewal.unwrap(), Renewal::Kept(_)));
    pool.blocked.shutdown().await;
    pool.row_lock.release();
}

on_both!(a_release_succeeds_while_the_pool_is_exhausted);
async fn a_release_succeeds_while_the_pool_is_exhausted(kind: Kind) {
    let server = Server::start(kind, &[]);
    let pool = ExhaustedPool::new(&server, 10).await;
    assert_eq!(pool.backend.release(&pool.holder).await.unwrap(), Release::Removed);
    let owner = "SELECT COUNT(*) FROM polylock WHERE name = 'held' AND owner IS NOT NULL";
    assert_eq!(server.sql(owner).trim(), "0", "it is free on the server");
    pool.row_lock.release();
    pool.blocked.join_all().await;
    held(&server.backend().await, &claim("held")).await;
}

on_both!(holders_and_waiting_tasks_share_a_small_pool, flavor = "multi_thread", worker_threads = 2);
async fn holders_and_waiting_tasks_share_a_small_pool(kind: Kind) {
    let server = Server::start(kind, &[]);
    let locks = Locks::new(backend_with(&server, 4).await).unwrap();
    let names: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    let free: Vec<_> = names.iter().map(|name| locks.lock(name).unwrap()).collect();
    let guards: Vec<_> = join_all(free.iter().map(|lock| lock.acquire()))
        .await
        .into_iter()
        .map(|guard| guard.unwrap())
        .collect();
    // Two tasks wait for each lock.
    let mut waiters = JoinSet::new();
    for name in names.iter().chain(&names) {
        let lock = locks.lock(name).unwrap();
        waiters.spawn(async move { lock.acquire().await?.release().await });
    }
    until("all tasks wait", || locks.statistics().waiting == 20).await;
    assert!(guards.iter().all(|guard| guard.is_held()));
    for released in join_all(guards.into_iter().map(|guard| guard.release())).await {
        released.unwrap();
    }
    for released in timeout(TIMEOUT, waiters.join_all()).await.expect("all tasks get their locks") {
        released.unwrap();
    }
    let counts = locks.statistics();
    let lost = (counts.lost, counts.abandoned);
    assert_eq!((counts.acquired, counts.released, lost), (30, 30, (0, 0)), "{counts:?}");
    until("four connections, one for renewals, and the listener's", || server.connections() <= 7).await;
}

on_both!(a_paused_server_does_not_exhaust_the_pool);
async fn a_paused_server_does_not_exhaust_the_pool(kind: Kind) {
    let server = Server::start(kind, &[]);
    let backend = MysqlBackend::connect(server.options().connections(2).unwrap()).await.unwrap();
    let mut ours = claim("a");
    ours.lease = 6 * TIMEOUT;
    held(&backend, &ours).await;
    for round in 0..3 {
        server.pause();
        for _ in 0..6 {
            let renewal = timeout(Duration::from_millis(50), backend.renew(&ours)).await;
            assert!(renewal.is_err(), "{renewal:?}");
            let attempt = timeout(Duration::from_millis(50), backend.acquire(&claim("b"))).await;
            assert!(attempt.is_err(), "{attempt:?}");
        }
        server.resume();
        assert!(matches!(until_answered(|| backend.renew(&ours)).await, Renewal::Kept(_)));
        held(&backend, &claim(&format!("c{round}"))).await;
        // Ordinary requests, renewals and background releases may each keep two connections.
        until("abandoned connections are closed", || server.connections() <= 6).await;
    }
}

on_both!(connections_that_the_server_closed_while_they_were_idle_are_replaced);
async fn connections_that_the_server_closed_while_they_were_idle_are_replaced(kind: Kind) {
    // The server would close idle connections after a second, but each session sets a longer limit.
    let server = Server::start(kind, &["--wait-timeout=1"]);
    let backend = server.backend().await;
    let ours = claim("a");
    held(&backend, &ours).await;
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    let idle = || server.sessions(|session| session.user == "locks" && session.command == "Sleep");
    let longer = || idle().into_iter().filter(|session| session.seconds > 1);
    until("idle connections older than the server's limit", || longer().count() == 2).await;
    for session in idle() {
        server.sql(&format!("KILL {}", session.id));
    }
    until("they are closed", || server.connections() == 0).await;
    assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    held(&backend, &claim("b")).await;
}

on_both!(waiting_takes_two_more_connections_while_it_lasts);
async fn waiting_takes_two_more_connections_while_it_lasts(kind: Kind) {
    let server = Server::start(kind, &[]);
    let (holder, waiter) = (server.backend().await, server.backend().await);
    let mut notifications = Vec::new();
    for number in 0..20 {
        let mut ours = claim(&number.to_string());
        ours.lease = 4 * TIMEOUT;
        held(&holder, &ours).await;
    }
    let before = server.connections();
    assert_eq!(before, 4, "each client has one for requests and one for renewals");
    for number in 0..20 {
        let name = number.to_string();
        notifications.push(subscribed(&waiter, &claim(&name)).await);
    }
    until("the listener", || server.listeners() == 1).await;
    drop(notifications);
    // The waiting client may have opened one more connection for its requests.
    until("the others are closed", || server.connections() <= before + 1 && server.listeners() == 0).await;
}
