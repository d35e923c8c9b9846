//! Three replicas keep electing a leader while the test repeatedly kills the current one.

use std::{
    env, fs,
    path::Path,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use lock_conformance::{Server, servers::Redis};
use polylock::recipes::{Election, Leader, Observer};
use tokio::runtime::Runtime;

use crate::child;

async fn election(url: &str) -> Election {
    Election::new(polylock::connect(&format!("{url}?ttl=1s")).await.unwrap().lock("scheduler").unwrap())
}

/// Campaigns with the process ID as its address. A leader creates a file named after its fencing token. If it finds a
/// larger token while it still holds the lock, there are two leaders.
async fn replica(url: &str, folder: &Path) {
    let election = election(url).await;
    loop {
        let Ok(leadership) = election.campaign(&std::process::id().to_string()).await else { continue };
        let token = leadership.fencing_token();
        while leadership.is_held() {
            let newest = fs::read_dir(folder)
                .unwrap()
                .flatten()
                .filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok());
            // Check the lock after reading the tokens, to prove that both leaders held it at the same time.
            if newest.max() > Some(token.value()) && leadership.is_held() {
                fs::write(folder.join("two-leaders"), token.to_string()).unwrap();
            }
            fs::write(folder.join(token.to_string()), "").unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn there_is_one_leader_however_often_it_is_killed() {
    if let Some((url, folder)) = child::task() {
        return Runtime::new().unwrap().block_on(replica(&url, &folder));
    }
    let kills = env::var("POLYLOCK_KILLS").map_or(5, |kills| kills.parse().unwrap());
    let server = Redis::start(&[]).unwrap();
    let (url, folder) = (server.url(None), tempfile::tempdir().unwrap());
    let start =
        || child::start("election::there_is_one_leader_however_often_it_is_killed", &url, folder.path());
    let mut replicas: Vec<Child> = (0..3).map(|_| start()).collect();

    let runtime = Runtime::new().unwrap();
    let mut observer = runtime.block_on(election(&url)).observe();
    let (mut last, mut slowest) = (next_leader(&runtime, &mut observer), Duration::ZERO);
    for _ in 0..kills {
        let index = replicas.iter().position(|replica| replica.id().to_string() == last.address).unwrap();
        let mut leader = replicas.remove(index);
        leader.kill().unwrap();
        leader.wait().unwrap();
        let killed = Instant::now();
        replicas.push(start());
        let next = next_leader(&runtime, &mut observer);
        assert!(next.token > last.token && next.address != last.address, "{next:?} after {last:?}");
        slowest = slowest.max(killed.elapsed());
        last = next;
    }
    for mut replica in replicas {
        replica.kill().unwrap();
        replica.wait().unwrap();
    }
    assert!(!folder.path().join("two-leaders").exists(), "two leaders at once");
    eprintln!("{kills} leaders were killed; the next one was known after {slowest:?} at most");
}

#[tokio::test]
#[ignore = "needs a server: run `cargo xtask test`"]
async fn a_leader_publishes_its_address_again_if_the_server_has_lost_it() {
    let server = Redis::start(&[]).unwrap();
    let locks = polylock::connect(&format!("{}?ttl=3s", server.url(None))).await.unwrap();
    let election = Election::new(locks.lock("scheduler").unwrap());
    let leadership = election.campaign("one").await.unwrap();
    leadership.proclaim("moved").await.unwrap();
    let delete = "return redis.call('DEL', redis.call('KEYS', '*leader')[1])";
    assert!(server.command(&["EVAL", delete, "0"]).unwrap().contains('1'));
    let leader = async {
        loop {
            match election.leader().await.unwrap() {
                Some(leader) => return leader,
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(30), leader).await.unwrap().address, "moved");
}

/// Waits for the observer to report the next leader, allowing enough time for a busy machine.
fn next_leader(runtime: &Runtime, observer: &mut Observer) -> Leader {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(60) {
        if let Some(leader) = runtime.block_on(observer.next()).unwrap() {
            return leader;
        }
        thread::yield_now();
    }
    panic!("nobody leads");
}
