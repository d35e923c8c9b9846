//! How many requests the locks need, counted between client and server.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use lock_conformance::servers::ZooKeeper;
use lock_core::backend::{Backend, Claim, Owner, Release, Shares};
use lock_zookeeper::{ZookeeperBackend, ZookeeperOptions};
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::support::{Ensemble, TIMEOUT, Tap, busy, claim, held, long_claim, name, options, until_children};

/// The types of requests in ZooKeeper's protocol.
const CREATE: i32 = 15;
const DELETE: i32 = 2;
const LIST: i32 = 8;
const MULTI: i32 = 14;
const CREATE_CONTAINER: i32 = 19;

async fn backend(tap: &Tap) -> ZookeeperBackend {
    let options = ZookeeperOptions::new([&tap.relay.address]).root("/locks").unwrap();
    ZookeeperBackend::connect(options.tick(crate::support::TICK).connect_timeout(TIMEOUT)).await.unwrap()
}

/// The answers are held back until the server has received both requests of the acquire.
#[tokio::test]
async fn an_uncontended_pair_is_three_requests_in_two_round_trips() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let backend = backend(&tap).await;
    // Use a long lease, so that the driver does not reconnect while the answers are held back.
    let claim = || Claim::new(name("a"), Owner::random().unwrap(), Duration::from_secs(120));
    // Make the lock's node persistent. The server may delete an empty container at any moment, and creating it again
    // would add requests.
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
    // Use the default lease, for which the backend has already opened a session.
    held(&backend, &Claim::new(name("a"), Owner::random().unwrap(), Duration::from_secs(33))).await;
    let requests = tap.counted().1;
    assert_eq!((requests[&CREATE], requests[&LIST]), (1, 1), "{requests:?}");
}

#[tokio::test]
async fn new_names_need_no_failed_attempt_and_cost_used_names_nothing() {
    let server = ZooKeeper::start_with(1, "", &["-Dznode.container.checkIntervalMs=3600000"]).unwrap();
    let tap = Tap::on(server.address().to_string()).await;
    let backend = backend(&tap).await;
    let pair = async |name: &str| {
        let claim = long_claim(name).fresh(true);
        held(&backend, &claim).await;
        backend.release(&claim).await.unwrap();
    };
    pair("used").await;
    tap.reset();
    for number in 0..5 {
        pair(&number.to_string()).await;
        pair("used").await;
    }
    assert_eq!(tap.counted().1, [(CREATE_CONTAINER, 5), (CREATE, 10), (LIST, 10), (DELETE, 10)].into());

    // The client keeps 100 empty directories, and deletes the others ten at a time.
    tap.reset();
    for number in 5..125 {
        pair(&number.to_string()).await;
    }
    let expected = [(CREATE_CONTAINER, 120), (CREATE, 120), (LIST, 120), (DELETE, 120), (MULTI, 2)];
    assert_eq!(tap.counted().1, expected.into());
}

/// This server looks for empty containers only once an hour.
#[tokio::test]
async fn a_client_deletes_the_directories_of_names_that_it_uses_once() {
    let server = ZooKeeper::start_with(1, "", &["-Dznode.container.checkIntervalMs=3600000"]).unwrap();
    let address = server.address().to_string();
    let admin = Client::connect(&address).await.unwrap();
    admin.mkdir("/locks/0", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let backend = ZookeeperBackend::connect(options([address])).await.unwrap();
    // The client does not delete the persistent directory, the session's heartbeat node, or directories that it reuses.
    for directories in [100, 120] {
        for number in 0..=120 {
            let claim = long_claim(&number.to_string());
            held(&backend, &claim).await;
            backend.release(&claim).await.unwrap();
        }
        until_children(&admin, "/locks", directories + 2).await;
    }
}

/// The client lists the queue while its predecessor still holds the lock, so the hand-over needs no listing.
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
    // Make one more request. Answers arrive in order, so the client then has the listing of the queue.
    last.renew(&claim("b")).await.unwrap();
    tap.reset();
    others.release(&second).await.unwrap();
    let grant = timeout(TIMEOUT, notification).await.unwrap().unwrap().expect("a grant for the third");
    assert_eq!(tap.counted().1, BTreeMap::new());
    assert_eq!(held(&last, &third).await.token, grant.token);
}

#[tokio::test]
async fn a_reader_behind_a_writer_sends_nothing_when_others_join_the_queue() {
    let server = Ensemble::start(1);
    let tap = Tap::on(server.servers().remove(0)).await;
    let (others, ours) = (server.backend().await, backend(&tap).await);
    let reader = || long_claim("a").queued(true).sharing(Shares::ONE);
    let (writer, first) = (long_claim("a"), reader());
    held(&others, &writer).await;
    let notification = tokio::spawn(busy(&ours, &first).await.notification.unwrap());
    tap.reset();
    for _ in 0..5 {
        busy(&others, &reader()).await;
    }
    others.release(&writer).await.unwrap();
    timeout(TIMEOUT, notification).await.unwrap().unwrap();
    assert_eq!(tap.counted().1, BTreeMap::new());
    held(&ours, &first).await;
}
