//! Locks on a quorum whose servers are at unequal distances.

use std::time::Duration;

use lock_conformance::{
    Distance, Server, ServerAction,
    servers::{Redis, RedisQuorum},
};
use lock_core::{
    Locks, Options,
    backend::{Backend, Claim, Renewal},
};
use tokio::time::timeout;

use crate::support::{TIMEOUT, busy, claim, connect, held, name, until};

const KEY: &str = "polylock:{a}";

/// Three servers, of which the last is so distant that clients do not wait for its answers.
struct Unequal {
    servers: RedisQuorum,
    far: Distance,
}

impl Unequal {
    fn start() -> Self {
        let servers = RedisQuorum::start(3, Redis::DURABLE).unwrap();
        let far = Distance::to(servers.servers()[2].address(), Duration::from_millis(100)).unwrap();
        Self { servers, far }
    }

    fn server(&self, number: usize) -> &Redis {
        &self.servers.servers()[number]
    }

    async fn backend(&self) -> Box<dyn Backend> {
        let (first, second, far) = (self.server(0).address(), self.server(1).address(), self.far.address());
        connect(&format!("redis-quorum://{first},{second},{far}?connect_timeout=5m")).await.unwrap()
    }

    fn value_on(&self, number: usize) -> String {
        self.server(number).command(&["GET", KEY]).unwrap()
    }

    async fn until_on_all(&self) {
        until("all servers have the lock", || (0..3).all(|number| !self.value_on(number).is_empty())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_far_server_gets_the_lock_and_keeps_it_held_when_a_near_one_fails() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    held(&holder, &ours).await;
    quorum.until_on_all().await;
    quorum.server(0).act(ServerAction::Kill).unwrap();
    assert!(matches!(holder.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    busy(&quorum.backend().await, &claim("a")).await;
}

/// An exiting process does not wait for a second round trip, and a leftover key would cost the next holder a vote.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_release_takes_one_round_trip_to_a_far_server() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    held(&holder, &ours).await;
    quorum.until_on_all().await;
    quorum.server(2).command(&["CONFIG", "RESETSTAT"]).unwrap();
    holder.release(&ours).await.unwrap();
    until("the far server has released", || quorum.value_on(2).is_empty()).await;
    let errors = quorum.server(2).command(&["INFO", "errorstats"]).unwrap();
    assert!(!errors.contains("NOSCRIPT"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_renewal_gives_a_far_server_the_lock_that_it_has_lost() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    held(&holder, &ours).await;
    quorum.until_on_all().await;
    quorum.server(2).act(ServerAction::DeleteRecord(KEY)).unwrap();
    assert!(matches!(holder.renew(&ours).await.unwrap(), Renewal::Kept(_)));
    quorum.until_on_all().await;
    assert_eq!(quorum.value_on(2), quorum.value_on(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_has_reached_a_far_server_when_the_backend_is_closed() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    held(&holder, &ours).await;
    quorum.until_on_all().await;
    holder.release(&ours).await.unwrap();
    holder.close().await;
    assert_eq!(quorum.value_on(2), "");
}

/// The distant server has cached the release script, but answers `NOSCRIPT` to the acquire.
#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_acquire_does_not_overtake_its_release() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    holder.release(&claim("a")).await.unwrap();
    holder.close().await;
    held(&holder, &ours).await;
    holder.release(&ours).await.unwrap();
    holder.close().await;
    assert_eq!(quorum.value_on(2), "");
}

/// The near server that has missed the grant answers with a new token, which the holder must not adopt.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_acquire_waits_for_a_far_server_that_decides_its_token() {
    let quorum = Unequal::start();
    let (holder, ours) = (quorum.backend().await, claim("a"));
    let token = held(&holder, &ours).await.token;
    quorum.until_on_all().await;
    quorum.server(0).act(ServerAction::DeleteRecord(KEY)).unwrap();
    // The far server does not confirm this release in time, but that concerns another claim.
    holder.release(&Claim::new(name("b"), ours.owner, ours.lease)).await.unwrap();
    for _ in 0..2 {
        assert_eq!(held(&holder, &ours).await.token, token);
    }
}

/// One near server has the claim from a request that timed out, so only the far server could tell if it was granted.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_acquire_does_not_time_out_while_the_deciding_server_hangs() {
    let quorum = Unequal::start();
    let options = Options::default().with_request_timeout(Duration::from_millis(900));
    let locks = Locks::with_options(quorum.backend().await, options).unwrap();
    let lock = locks.lock("a").unwrap();
    // Open the connection to the far server before it hangs. Without that connection, no request would be sent.
    let _other = locks.lock("b").unwrap().acquire().await.unwrap();
    let has_other = || !quorum.server(2).command(&["GET", "polylock:{b}"]).unwrap().is_empty();
    until("the far server has the other lock", has_other).await;
    quorum.server(2).act(ServerAction::Stop).unwrap();
    quorum.server(1).act(ServerAction::Kill).unwrap();
    let waiting = tokio::spawn(async move { lock.acquire().await.unwrap() });
    until("the first server has the claim", || !quorum.value_on(0).is_empty()).await;
    quorum.server(1).act(ServerAction::Start).unwrap();
    drop(timeout(TIMEOUT, waiting).await.unwrap().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_eviction_wait_for_a_far_server_that_decides() {
    let quorum = Unequal::start();
    let (backend, ours) = (quorum.backend().await, claim("a"));
    let holders = async || backend.status(&ours.name).await.unwrap().holders;
    held(&backend, &ours).await;
    quorum.until_on_all().await;
    quorum.server(0).act(ServerAction::DeleteRecord(KEY)).unwrap();
    assert_eq!(holders().await[0].owner, Some(ours.owner));
    assert!(backend.evict(&ours.name, ours.owner).await.unwrap());
    assert!(quorum.value_on(2).ends_with(" evicted"), "the far server has no mark");

    quorum.server(2).act(ServerAction::DeleteRecord(KEY)).unwrap();
    assert!(holders().await.is_empty(), "one server is no majority");
    quorum.server(2).act(ServerAction::Kill).unwrap();
    assert_eq!(holders().await.len(), 1, "the server that is down may have the lock");
}
