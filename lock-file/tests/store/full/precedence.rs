//! Renewals go before grants, which keep the state file locked while they sync.

use std::{
    env,
    path::Path,
    process::{Child, Command},
    time::Duration,
};

use lock_core::{
    Options,
    backend::{Backend, Shares},
};
use tokio::{task::JoinSet, time::sleep};

use crate::support::*;

const TTL: Duration = Duration::from_secs(6);

#[tokio::test]
#[ignore = "not a test, but the process of the test below"]
async fn child_with_short_readers() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let mut readers = JoinSet::new();
    for _ in 0..32 {
        let backend = connect(Path::new(&path)).await;
        readers.spawn(async move {
            loop {
                let reader = part("x", Shares::ONE);
                drop(backend.acquire(&reader).await);
                drop(backend.release(&reader).await);
            }
        });
    }
    drop(tokio::time::timeout(LONG, readers.join_next()).await);
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_stream_of_short_readers_costs_no_reader_its_lock() {
    let (locks, folder) = (Locks::new(), tempfile::tempdir().unwrap());
    let (source, library) =
        (concat!(env!("CARGO_MANIFEST_DIR"), "/tests/store/full/slow_sync.c"), folder.path().join("slow.so"));
    assert!(
        Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success()
    );
    let ours =
        lock_core::Locks::with_options(locks.connect().await, Options::default().with_ttl(TTL)).unwrap();
    let (lock, mut guards) = (ours.lock("x").unwrap().shared(), Vec::new());
    for _ in 0..10 {
        guards.push(lock.acquire().await.unwrap());
    }
    let mut stream = program("full::precedence::child_with_short_readers", &locks);
    let _stream = KillOnDrop(stream.env("LD_PRELOAD", &library).spawn().unwrap());
    // Each grant in the child process takes at least 80 ms, so 160 grants take two ttls.
    let is_over = async || {
        lock.status().await.is_ok_and(|status| {
            status.holders.iter().any(|holder| holder.token.is_some_and(|token| token.value() > 160))
        })
    };
    let watch = async {
        while !is_over().await {
            assert!(guards.iter().all(lock_core::Guard::is_held), "{:?}", ours.statistics());
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(LONG, watch).await.expect("the stream goes on beside the renewals");
}
