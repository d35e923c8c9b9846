//! Locks on an ensemble of three servers, of which one is killed or stopped.

use std::time::Duration;

use lock_conformance::{
    relay::Relay,
    support::{abandon, until_answered},
};
use lock_core::{
    Guard, Locks, Options,
    backend::{Attempt, Backend, Claim, Owner, Renewal},
};
use lock_zookeeper::ZookeeperBackend;
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::support::{Ensemble, TIMEOUT, busy, claim, held, held_eventually, name};

/// Returns options with a ttl that outlasts an election and a reconnect on a loaded machine.
fn options() -> Options {
    Options::default().with_ttl(Duration::from_secs(10))
}

async fn locks(ensemble: &Ensemble) -> Locks {
    Locks::with_options(ensemble.backend().await, options()).unwrap()
}

/// Waits until the guard is renewed.
async fn renewed(locks: &Locks, guard: &Guard) {
    let before = locks.statistics().renewals;
    let renewed = async {
        while locks.statistics().renewals <= before {
            assert!(guard.is_held());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, renewed).await.unwrap();
}

/// Acquires the lock `a` with a client that knows all servers, and is connected to `member`.
async fn hold_on(ensemble: &Ensemble, member: usize) -> (Locks, Guard) {
    // The client picks a server at random. To make it use `member`, hold back the answers of the other servers until it
    // has the lock.
    let (mut servers, mut relays) = (ensemble.servers(), Vec::new());
    for other in [(member + 1) % 3, (member + 2) % 3] {
        let relay = Relay::to(servers[other].clone()).await;
        relay.hold_answers(true);
        servers[other].clone_from(&relay.address);
        relays.push(relay);
    }
    let backend = ZookeeperBackend::connect(crate::support::options(servers)).await.unwrap();
    let holder = Locks::with_options(backend, options()).unwrap();
    let guard = holder.lock("a").unwrap().acquire().await.unwrap();
    relays.iter().for_each(|relay| relay.hold_answers(false));

    let admin = ensemble.admin().await;
    admin.sync("/locks/a").await.unwrap();
    let node = admin.list_children("/locks/a").await.unwrap().remove(0);
    let stat = admin.check_stat(&format!("/locks/a/{node}")).await.unwrap().unwrap();
    assert_eq!(ensemble.member_of(stat.ephemeral_owner), member);
    (holder, guard)
}

/// Breaks the server that the holder is connected to, so that the holder has to move to another one.
async fn survives(ensemble: &Ensemble, member: usize, pause: bool) {
    let ((holder, guard), waiter) = (hold_on(ensemble, member).await, locks(ensemble).await);
    let token = guard.fencing_token();
    let waiting = tokio::spawn(async move { waiter.lock("a").unwrap().acquire().await });
    if pause {
        ensemble.pause(member);
    } else {
        ensemble.kill(member);
    }
    renewed(&holder, &guard).await;
    assert!(!waiting.is_finished(), "two clients hold the lock");
    guard.release().await.unwrap();
    let next = timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap();
    assert!(next.fencing_token() > token);
    if pause {
        ensemble.resume(member);
    } else {
        ensemble.restart(member);
    }
    renewed(&holder, &holder.lock("b").unwrap().acquire().await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_lock_survives_a_killed_leader() {
    let ensemble = Ensemble::start(3);
    let leader = ensemble.leader();
    survives(&ensemble, leader, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_lock_survives_a_killed_follower() {
    let ensemble = Ensemble::start(3);
    let follower = (ensemble.leader() + 1) % 3;
    survives(&ensemble, follower, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_lock_survives_a_stopped_follower() {
    let ensemble = Ensemble::start(3);
    let follower = (ensemble.leader() + 1) % 3;
    survives(&ensemble, follower, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_lock_survives_a_stopped_leader() {
    let ensemble = Ensemble::start(3);
    let leader = ensemble.leader();
    survives(&ensemble, leader, true).await;
}

/// A server without a leader still answers reads, so the claim's node seems to exist. But the leader may have
/// expired the session. Only a write proves that it has not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_server_without_its_leader_renews_nothing() {
    let ensemble = Ensemble::configured(3, "syncLimit=400\n");
    let leader = ensemble.leader();
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let backend = ZookeeperBackend::connect(ensemble.options_of(follower)).await.unwrap();
    let reader = Client::connect(&ensemble.servers()[follower]).await.unwrap();
    let claim = claim("a");
    held(&backend, &claim).await;
    assert!(matches!(backend.renew(&claim).await.unwrap(), Renewal::Kept(_)));
    ensemble.pause(leader);
    ensemble.pause(other);

    // Wait, so that the next renewal cannot share the previous renewal's heartbeat.
    tokio::time::sleep(Duration::from_millis(100)).await;
    let renewed = timeout(Duration::from_millis(700), backend.renew(&claim)).await;
    let node = timeout(TIMEOUT, reader.list_children("/locks/a")).await;
    ensemble.resume(leader);
    ensemble.resume(other);
    assert!(!matches!(renewed, Ok(Ok(_))), "{renewed:?} without a leader");
    assert_eq!(node.expect("an answer to a read").unwrap().len(), 1);

    let renewed = async { while backend.renew(&claim).await.is_err() {} };
    timeout(TIMEOUT, renewed).await.unwrap();
}

/// A claim that a killed leader has granted is still found by its owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn tokens_grow_from_leader_to_leader() {
    let ensemble = Ensemble::start(3);
    let backend = ensemble.backend().await;
    let new = |of: &str| Claim::new(name(of), Owner::random().unwrap(), Duration::from_secs(30));
    let kept = new("kept");
    let mut last = held_eventually(&backend, &kept).await.token;
    for _ in 0..2 {
        let leader = ensemble.leader();
        ensemble.kill(leader);
        let claim = new("a");
        let token = held_eventually(&backend, &claim).await.token;
        assert!(token > last, "{token} after {last}");
        last = token;
        while backend.release(&claim).await.is_err() {}
        ensemble.restart(leader);
    }
    let again = async {
        loop {
            match backend.renew(&kept).await {
                Ok(Renewal::Kept(_)) => return,
                Ok(other) => panic!("{other:?}"),
                Err(error) => assert!(error.is_transient(), "{error}"),
            }
        }
    };
    timeout(TIMEOUT, again).await.unwrap();
    let Attempt::Held(grant) = backend.acquire(&kept).await.unwrap() else { panic!("not held") };
    assert!(grant.token < last);
    busy(&backend, &new("kept")).await;
}

/// A server is stopped when it receives the request to create a node. It forwards the request after the claim
/// was released on another server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_request_that_is_forwarded_after_the_release_has_no_effect() {
    let ensemble = Ensemble::start(3);
    let (backend, admin) = (ensemble.backend().await, ensemble.admin().await);
    let persistent = CreateMode::Persistent.with_acls(Acls::anyone_all());
    admin.mkdir("/locks/a", &persistent).await.unwrap();
    let (first, late) = (claim("a"), claim("a"));
    held(&backend, &first).await;
    admin.sync("/locks/a").await.unwrap();
    let node = admin.list_children("/locks/a").await.unwrap().remove(0);
    let stat = admin.check_stat(&format!("/locks/a/{node}")).await.unwrap().unwrap();
    let member = ensemble.member_of(stat.ephemeral_owner);
    backend.release(&first).await.unwrap();

    ensemble.pause(member);
    abandon(backend.acquire(&late));
    until_answered(|| backend.release(&late)).await;
    ensemble.resume(member);
    // Read from the resumed server. Once it answers, it has also processed the delayed request.
    let read = async || {
        let reader = Client::connect(&ensemble.servers()[member]).await?;
        reader.sync("/locks/a").await?;
        reader.list_children("/locks/a").await
    };
    let answered = async {
        loop {
            match read().await {
                Ok(nodes) => break nodes,
                // Retry, because the server closes its connections while it rejoins the ensemble.
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    assert_eq!(timeout(TIMEOUT, answered).await.unwrap(), [""; 0]);
    held_eventually(&backend, &claim("a")).await;
}

/// Only the members of an ensemble have local sessions.
#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn local_sessions_need_the_setting_that_the_error_names() {
    let ensemble = Ensemble::configured(3, "localSessionsEnabled=true\n");
    let error = ZookeeperBackend::connect(ensemble.options()).await.unwrap_err();
    let remedy = "localSessionsUpgradingEnabled=true";
    assert!(error.is_transient() && error.to_string().contains(remedy), "{error}");
    drop(ensemble);
    let ensemble = Ensemble::configured(3, &format!("localSessionsEnabled=true\n{remedy}\n"));
    held(&ensemble.backend().await, &claim("a")).await;
}
