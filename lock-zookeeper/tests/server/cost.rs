//! How many requests the locks need, counted between client and server.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use lock_conformance::servers::ZooKeeper;
use lock_core::{
    Locks, Options,
    backend::{Backend, Claim, Owner, Release},
};
use lock_zookeeper::{ZookeeperBackend, ZookeeperOptions};
use tokio::{task::JoinSet, time::timeout};
use zookeeper_client::{Acls, Client, CreateMode};

use crate::support::{Ensemble, TIMEOUT, Tap, busy, claim, held, long_claim, name, options, until_children};

const TTL: Duration = Duration::from_secs(30);

/// Slightly more than a third of the ttl, after which holders renew and waiters ask again.
const SPAN: Duration = Duration::from_secs(11);

/// The types of requests in ZooKeeper's protocol.
const CREATE: i32 = 15;
const DELETE: i32 = 2;
const LIST: i32 = 8;
const LOOK: i32 = 4;
const WRITE: i32 = 5;

async fn backend(tap: &Tap) -> ZookeeperBackend {
    let options = ZookeeperOptions::new([&tap.relay.address]).root("/locks").unwrap();
    ZookeeperBackend::connect(options.tick(crate::support::TICK).connect_timeout(TIMEOUT)).await.unwrap()
}

async fn locks(tap: &Tap) -> Locks {
    Locks::with_options(backend(tap).await, Options::default().with_ttl(TTL)).unwrap()
}

/// The answers are held back until the server has received both requests of the acquire.
#[tokio::test]
async fn an_uncontended_pair_is_three_requests_in_two_round_trips() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let backend = backend(&tap).await;
    // A long lease, so that the driver does not reconnect while the answers are held back.
    let claim = || Claim::new(name("a"), Owner::random().unwrap(), Duration::from_mins(2));
    // The server may delete an empty container at any moment, and creating it again takes more requests.
    let admin =
        Client::connector().with_session_timeout(TIMEOUT).connect(&server.servers()[0]).await.unwrap();
    admin.mkdir("/locks/a", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let warm = claim();
    held(&backend, &warm).await;
    backend.release(&warm).await.unwrap();
    tap.reset();
    let claim = claim();
    tap.relay.hold_answers(true);
    let mut acquired = pin!(held(&backend, &claim));
    let received = async {
        while tap.counted().1 != BTreeMap::from([(CREATE, 1), (LIST, 1)]) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        grant = &mut acquired => panic!("{grant:?} without an answer"),
        both = timeout(TIMEOUT, received) => both.unwrap_or_else(|_| panic!("only {:?}", tap.counted().1)),
    }
    tap.relay.hold_answers(false);
    timeout(TIMEOUT, acquired).await.unwrap();
    assert_eq!(backend.release(&claim).await.unwrap(), Release::Removed);
    assert_eq!(tap.counted().1, BTreeMap::from([(CREATE, 1), (LIST, 1), (DELETE, 1)]));
}

#[tokio::test]
async fn the_first_claim_creates_its_directory_without_a_failed_attempt() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let backend = backend(&tap).await;
    tap.reset();
    // The first session is for the default lease.
    held(&backend, &Claim::new(name("a"), Owner::random().unwrap(), Duration::from_secs(33))).await;
    let requests = tap.counted().1;
    assert_eq!((requests[&CREATE], requests[&LIST]), (1, 1), "{requests:?}");
}

/// This server looks for empty containers only once an hour.
#[tokio::test]
async fn a_client_deletes_the_directories_of_names_that_it_uses_once() {
    let server = ZooKeeper::start_with(1, "", &["-Dznode.container.checkIntervalMs=3600000"]).unwrap();
    let address = server.address().to_string();
    let admin = Client::connect(&address).await.unwrap();
    admin.mkdir("/locks/0", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let backend = ZookeeperBackend::connect(options([address])).await.unwrap();
    // The persistent directory and the node of the session stay. So do the directories that are used again.
    for directories in [100, 120] {
        for number in 0..=120 {
            let claim = long_claim(&number.to_string());
            held(&backend, &claim).await;
            backend.release(&claim).await.unwrap();
        }
        until_children(&admin, "/locks", directories + 2).await;
    }
}

/// The client lists the queue while its predecessor still holds the lock, so it need not do so afterwards.
#[tokio::test]
async fn a_claim_holds_the_lock_without_a_request_when_its_predecessor_is_deleted() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let (others, last) = (server.backend().await, backend(&tap).await);
    let (holder, second, third) = (claim("a"), claim("a").queued(true), claim("a").queued(true));
    held(&others, &holder).await;
    let promoted = busy(&others, &second).await.notification.unwrap();
    let notification = tokio::spawn(busy(&last, &third).await.notification.unwrap());
    tap.reset();
    others.release(&holder).await.unwrap();
    timeout(TIMEOUT, promoted).await.unwrap().expect("a grant for the second");
    let listed = async {
        while tap.counted().1.is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, listed).await.unwrap();
    // The list is answered before a later request on the same connection.
    last.renew(&claim("b")).await.unwrap();
    tap.reset();
    others.release(&second).await.unwrap();
    let grant = timeout(TIMEOUT, notification).await.unwrap().unwrap().expect("a grant for the third");
    assert_eq!(tap.counted().1, BTreeMap::new());
    assert_eq!(held(&last, &third).await.token, grant.token);
}

#[tokio::test]
async fn a_hundred_waiting_tasks_cost_less_than_two_requests_a_second() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    // The waiters have a client of their own, like another process.
    let (holder, waiters) = (locks(&tap).await, locks(&tap).await);
    let guard = holder.lock("a").unwrap().acquire().await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..100 {
        let lock = waiters.lock("a").unwrap();
        waiting.spawn(async move { lock.acquire().await.unwrap().release().await.unwrap() });
    }
    watches(&server, 2).await;
    tap.reset();
    tokio::time::sleep(SPAN).await;
    let (pings, requests) = tap.counted();
    println!("{pings} pings and {requests:?} in {SPAN:?}");
    let total = pings + requests.values().sum::<usize>();
    assert!((total as f64) < 2.0 * SPAN.as_secs_f64(), "{pings} pings and {requests:?}");
    // The holder has renewed, and the first waiter has asked again, each with a write. The first renewal also
    // sets a watch on the holder's node.
    assert_eq!(requests, BTreeMap::from([(WRITE, 2), (LOOK, 1)]));
    guard.release().await.unwrap();
    timeout(TIMEOUT, waiting.join_all()).await.unwrap();
}

/// Pings are counted separately, because every client of ZooKeeper sends them to keep its connection.
#[tokio::test]
async fn each_waiting_process_costs_three_requests_a_ttl() {
    const PROCESSES: usize = 8;
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let holder = Locks::with_options(server.backend().await, Options::default().with_ttl(TTL)).unwrap();
    let _guard = holder.lock("a").unwrap().acquire().await.unwrap();
    let mut waiting = JoinSet::new();
    for _ in 0..PROCESSES {
        let locks = locks(&tap).await;
        waiting.spawn(async move { locks.lock("a").unwrap().acquire().await.map(drop) });
    }
    watches(&server, 3 * PROCESSES - 1).await;
    tap.reset();
    tokio::time::sleep(SPAN).await;
    let (pings, requests) = tap.counted();
    println!("{pings} pings and {requests:?} in {SPAN:?}");
    let (processes, span) = (PROCESSES as f64, SPAN.as_secs_f64());
    let asked = requests.values().sum::<usize>();
    assert!(asked as f64 <= (processes * 3.0 / TTL.as_secs_f64() + 1.0) * span, "{requests:?}");
    assert!(asked >= PROCESSES, "a waiter has not asked again: {requests:?}");
    assert!((pings as f64) < processes * span / 3.0, "{pings} pings");
}

/// Waits until this many watches are set. A waiter sets one on its own node, and one on each of the two
/// before it.
async fn watches(server: &Ensemble, number: usize) {
    let all = async {
        while server.watches() < number {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, all).await.unwrap();
}
