//! Sixty workers in four processes share five permits, while the test kills the processes and starts new ones.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Child,
    thread,
    time::{Duration, Instant, UNIX_EPOCH},
};

use lock_conformance::{
    Server,
    servers::{Etcd, Redis, ZooKeeper},
};
use polylock::Locks;
use tokio::{runtime::Runtime, task::JoinSet, time::sleep};

use crate::child;

const PROCESSES: usize = 4;
const WORKERS: usize = 15;
const PERMITS: usize = 5;

const TTL: Duration = Duration::from_secs(2);
/// The permits of a killed process are free after a lease, and on ZooKeeper half a lease later. The rest is for a busy
/// machine.
const FREE_WITHIN: Duration = Duration::from_secs(30);

mod killed_processes_return_their_permits {
    use super::*;

    #[test]
    #[ignore = "needs a server: run `cargo xtask test`"]
    fn redis() {
        kill_and_replace_processes("redis", || Redis::start(&[]).unwrap());
    }

    #[test]
    #[ignore = "needs a server: run `cargo xtask test`"]
    fn etcd() {
        kill_and_replace_processes("etcd", || Etcd::start().unwrap());
    }

    #[test]
    #[ignore = "needs a server: run `cargo xtask test`"]
    fn zookeeper() {
        kill_and_replace_processes("zookeeper", || ZooKeeper::start().unwrap());
    }
}

async fn workers(url: &str, folder: &Path) {
    let separator = if url.contains('?') { '&' } else { '?' };
    let locks = polylock::connect(&format!("{url}{separator}ttl={}s", TTL.as_secs())).await.unwrap();
    let mut workers = JoinSet::new();
    for number in 0..WORKERS {
        workers.spawn(work(locks.clone(), folder.join(format!("{}-{number}", std::process::id()))));
    }
    workers.join_all().await;
}

/// Repeatedly takes a permit and works. During the work, `file` contains the time until which the permit is known to be
/// valid.
async fn work(locks: Locks, file: PathBuf) {
    let converters = locks.semaphore("converters", PERMITS as u32).unwrap();
    loop {
        let Ok(guard) = converters.acquire().await else { continue };
        fs::write(&file, (now() + guard.remaining()).as_millis().to_string()).unwrap();
        let at_work = at_work(file.parent().unwrap());
        if at_work > PERMITS && guard.is_held() {
            fs::write(file.with_file_name("../too-many"), at_work.to_string()).unwrap();
        }
        let _ = guard.run(sleep(Duration::from_millis(300))).await;
        fs::remove_file(&file).unwrap();
        let _ = guard.release().await;
    }
}

/// Counts the workers whose permits are still valid. A stalled worker's file can outlive its permit.
fn at_work(folder: &Path) -> usize {
    // List all files before reading any. Otherwise, a holder that leaves and its successor could both be counted.
    let files: Vec<_> = fs::read_dir(folder).unwrap().flatten().collect();
    let deadlines = files.iter().filter_map(|file| fs::read_to_string(file.path()).ok());
    // An empty file is just being written.
    deadlines
        .filter(|deadline| {
            deadline.parse().is_ok_and(|millis| now() < Duration::from_millis(millis)) || deadline.is_empty()
        })
        .count()
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap()
}

/// A process with workers, and the folder of their files.
struct Workers(Child, PathBuf);

impl Drop for Workers {
    /// Kills the process and removes its workers' files. Their permits stay taken for a lease, so the files are gone
    /// before any successor starts.
    fn drop(&mut self) {
        let Self(process, folder) = self;
        process.kill().unwrap();
        process.wait().unwrap();
        let own = format!("{}-", process.id());
        for file in fs::read_dir(folder).unwrap().flatten() {
            if file.file_name().to_str().unwrap().starts_with(&own) {
                fs::remove_file(file.path()).unwrap();
            }
        }
    }
}

fn kill_and_replace_processes<S: Server>(name: &str, start_server: fn() -> S) {
    if let Some((url, folder)) = child::task() {
        return Runtime::new().unwrap().block_on(workers(&url, &folder));
    }
    let server = start_server();
    let kills = env::var("POLYLOCK_KILLS").map_or(3, |kills| kills.parse().unwrap());
    let (url, root) = (server.url(None), tempfile::tempdir().unwrap());
    let folder = root.path().join("at-work");
    fs::create_dir(&folder).unwrap();
    let test = format!("semaphore::killed_processes_return_their_permits::{name}");
    let start = || Workers(child::start(&test, &url, &folder), folder.clone());
    let mut processes: Vec<Workers> = (0..PROCESSES).map(|_| start()).collect();
    until_all_work(&folder);
    let mut slowest = Duration::ZERO;
    for kill in 0..kills {
        drop(processes.remove(kill % PROCESSES));
        processes.push(start());
        slowest = slowest.max(until_all_work(&folder));
    }
    drop(processes);
    let too_many = fs::read_to_string(root.path().join("too-many"));
    assert!(too_many.is_err(), "{} were at work", too_many.unwrap());
    eprintln!(
        "{name}: {kills} processes were killed; after {slowest:?} at most, {PERMITS} were at work again"
    );
}

/// Waits until all permits are in use, and returns how long that took.
fn until_all_work(folder: &Path) -> Duration {
    let began = Instant::now();
    while at_work(folder) < PERMITS {
        assert!(began.elapsed() < FREE_WITHIN, "only {} are at work after {FREE_WITHIN:?}", at_work(folder));
        thread::sleep(Duration::from_millis(5));
    }
    began.elapsed()
}
