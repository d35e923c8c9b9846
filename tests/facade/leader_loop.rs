//! The loop of the example `leader`, which services copy.

#[allow(dead_code, reason = "the test calls only the example's loop")]
#[path = "../../examples/leader.rs"]
mod example;

use std::{future::pending, io, time::Duration};

use lock_conformance::{Server, ServerAction, servers::Redis};
use polylock::{Options, recipes::Election};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn the_leader_loop_survives_failed_work_and_ends_when_the_locks_are_closed() {
    let locks = polylock::connect("memory:").await.unwrap();
    let election = Election::new(locks.lock("scheduler").unwrap());
    let task =
        tokio::spawn(example::lead(election.clone(), "here".into(), async |token| match token.value() {
            1 => panic!("a bug in the work"),
            2 => Err(io::Error::other("the disk is full")),
            _ => pending().await,
        }));
    sleep(MINUTE).await;
    assert_eq!(election.leader().await.unwrap().unwrap().token.value(), 3);
    locks.close(MINUTE).await;
    timeout(MINUTE, task).await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn the_leader_loop_survives_an_outage_during_a_campaign() {
    let server = Redis::start(&[]).unwrap();
    server.act(ServerAction::Kill).unwrap();
    let options = Options::default().with_ttl(Duration::from_secs(1));
    let locks = polylock::connect_lazy_with(&server.url(None), options).unwrap();
    let election = Election::new(locks.lock("scheduler").unwrap());
    let (began, mut terms) = mpsc::unbounded_channel();
    tokio::spawn(example::lead(election.clone(), "here".into(), move |token| {
        let _ = began.send(token);
        pending()
    }));
    tokio::task::yield_now().await;
    // This campaign queues behind the loop's campaign, which must therefore have failed by the time this one returns.
    assert!(election.campaign("there").await.unwrap_err().is_transient());
    server.act(ServerAction::Start).unwrap();
    assert!(timeout(MINUTE, terms.recv()).await.unwrap().is_some());
}
