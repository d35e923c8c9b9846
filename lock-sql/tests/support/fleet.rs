//! Checks that a client leaves the server's resources to the application. Both SQL backends run these checks.

use std::{
    collections::HashSet,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use futures_util::future::{join_all, try_join_all};
use lock_conformance::{
    relay::Relay,
    support::{TIMEOUT, busy, held, until},
};
use lock_core::{
    Locks, Name, Options,
    backend::{Backend, Claim, Owner, Shares},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

/// A relay that can forget its connections, as a firewall does. Neither end is told.
pub(crate) struct Firewall {
    relay: Relay,
    generation: Arc<AtomicU32>,
}

impl Firewall {
    pub(crate) async fn to(server: String) -> Self {
        let generation = Arc::new(AtomicU32::new(0));
        let shared = generation.clone();
        let relay = Relay::through(server, move |mut client, mut server| {
            let (opened_in, generation) = (shared.load(SeqCst), shared.clone());
            async move {
                let mut bytes = vec![0; 64 * 1024];
                loop {
                    let length = client.read(&mut bytes).await;
                    if generation.load(SeqCst) != opened_in {
                        return pending().await;
                    }
                    match length? {
                        0 => return server.shutdown().await,
                        length => server.write_all(&bytes[..length]).await?,
                    }
                }
            }
        });
        Self { relay: relay.await, generation }
    }

    pub(crate) fn port(&self) -> u16 {
        self.relay.address.rsplit(':').next().unwrap().parse().unwrap()
    }

    pub(crate) fn forget_connections(&self) {
        self.generation.fetch_add(1, SeqCst);
    }
}

fn locks(backend: impl Backend) -> Locks {
    Locks::with_options(backend, Options::default().with_request_timeout(TIMEOUT)).unwrap()
}

fn claim(name: &str, shares: Shares) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), 4 * TIMEOUT).queued(true).sharing(shares)
}

pub(crate) async fn the_connections_of_a_burst_are_closed(
    backend: impl Backend,
    connections: impl Fn() -> usize + Send + Sync,
) {
    let (locks, began) = (locks(backend), Instant::now());
    let orders: Vec<_> = (0..200).map(|number| locks.lock(format!("orders/{number}")).unwrap()).collect();
    while connections() < 4 {
        assert!(began.elapsed() < TIMEOUT, "the pool does not grow under load");
        // Write records to put load on the pool, because those writes, unlike acquires, are not batched.
        join_all(
            orders
                .iter()
                .map(async |order| order.acquire().await.unwrap().write_record("paid").await.unwrap()),
        )
        .await;
    }
    until("at most two connections are left", || connections() <= 2).await;
}

/// The backend must connect through the firewall, with a `connect_timeout` of at least [`TIMEOUT`].
pub(crate) async fn a_forgotten_idle_connection_fails_no_request(backend: impl Backend, firewall: &Firewall) {
    let lock = locks(backend).lock("a").unwrap();
    firewall.forget_connections();
    // Wait until the pool tests the connection before using it, which it does five seconds after the last answer.
    sleep(Duration::from_secs(6)).await;
    assert!(lock.try_acquire().await.is_ok());
}

/// `is_minimal` returns `true` if the server has the listener and one other connection. `lock_records` locks the table
/// of records until its result is dropped.
pub(crate) async fn a_candidate_needs_one_connection_beside_its_listener<B: Backend, T>(
    [leader, candidate]: [B; 2],
    is_minimal: impl Fn() -> bool + Send + Sync,
    fill_server_and_end_lease: impl FnOnce() + Send,
    lock_records: impl AsyncFnOnce() -> T,
) {
    held(&leader, &claim("leader", Shares::ALL)).await;
    leader.close().await;
    let locks = locks(candidate);
    let lock = locks.lock("leader").unwrap();
    let campaign = tokio::spawn(async move { lock.acquire().await });
    until("the candidate waits", || locks.statistics().acquire.answers > 0).await;
    // Sleep before polling, because the client closes no connection for ten seconds, and each poll starts a process.
    sleep(Duration::from_secs(10)).await;
    until("the candidate has closed a connection", is_minimal).await;

    fill_server_and_end_lease();
    let guard = timeout(TIMEOUT, campaign).await.unwrap().unwrap().unwrap();
    let other = locks.lock("other").unwrap();
    let renewed = async {
        while locks.statistics().renewals == 0 {
            try_join_all((0..10).map(|_| other.status())).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, renewed).await.unwrap();
    guard.write_record("elected").await.unwrap();
    // A read that fails, as on MySQL, or that is given up, as on PostgreSQL, must not cost the only connection.
    let table_lock = lock_records().await;
    let read = timeout(Duration::from_millis(2900), other.read_record()).await;
    assert!(!matches!(read, Ok(Ok(_))));
    drop(table_lock);
    guard.release().await.unwrap();
}

/// The backend must be unable to receive notifications. `queue` returns the deadlines of all waiting claims.
pub(crate) async fn polling_claims_only_read_until_their_turn(
    backend: impl Backend,
    queue: impl Fn() -> String + Send + Sync,
) {
    let (all, half) = (Shares::ALL, Shares::new(Shares::ALL.count() / 2).unwrap());
    // In each case, the last claim waits until the one before it is released.
    let cases: [&[_]; 5] = [&[all, all], &[all, half], &[half, all], &[half, half, half], &[half, all, half]];
    for (case, shares) in cases.into_iter().enumerate() {
        let claims: Vec<_> = shares.iter().map(|shares| claim(&case.to_string(), *shares)).collect();
        for claim in &claims {
            drop(backend.acquire(claim).await.unwrap());
        }
        let [.., ahead, waiter] = &claims[..] else { unreachable!() };
        let mut versions = HashSet::new();
        for _ in 0..6 {
            assert!(busy(&backend, waiter).await.notification.is_none());
            versions.insert(queue());
        }
        // On a slow machine, the claim may have had to extend its place once.
        assert!(versions.len() <= 2, "case {case}: {versions:?}");
        backend.release(ahead).await.unwrap();
        held(&backend, waiter).await;
    }

    // The first waiter is told to poll again within a fraction of the holder's age.
    let (began, waiter) = (Instant::now(), claim("moving", all));
    held(&backend, &claim("moving", all)).await;
    busy(&backend, &waiter).await;
    let pause = busy(&backend, &waiter).await.retry_within;
    assert!(pause <= began.elapsed().max(Duration::from_millis(10)), "{pause:?}");
}

/// The backend must hold no lock yet. `end_sessions` ends all of its sessions on the server.
pub(crate) async fn a_holder_gets_two_connections_and_replaces_dead_ones(
    backend: impl Backend,
    connections: impl Fn() -> usize + Send + Sync,
    end_sessions: impl FnOnce() + Send,
) {
    sleep(Duration::from_secs(10)).await;
    until("the idle client has one connection", || connections() == 1).await;
    held(&backend, &claim("a", Shares::ALL)).await;
    until("the holder has two", || connections() == 2).await;
    end_sessions();
    // Wait for the pool's keepalive. Nobody renews this lock, so no other request can notice the dead connections.
    sleep(Duration::from_secs(30)).await;
    until("the holder has two again", || connections() == 2).await;
}
