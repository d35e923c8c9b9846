//! Curator and kazoo use the same nodes as polylock, so their locks and ours exclude each other.

use std::{process::Stdio, time::Duration};

use lock_core::backend::{Backend, Release};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use crate::support::{Ensemble, TIMEOUT, busy, claim, held};

const CURATOR: [&str; 8] = [
    "curator-recipes",
    "curator-framework",
    "curator-client",
    "zookeeper",
    "zookeeper-jute",
    "guava",
    "slf4j-api",
    "slf4j-nop",
];

/// A process with a lock of another library. It reads commands line by line, and prints a line after each.
struct Peer {
    commands: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    _process: Child,
}

impl Peer {
    async fn curator(server: &Ensemble) -> Self {
        let jars = CURATOR.map(|jar| format!("/usr/share/java/{jar}.jar")).join(":");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/Curator.java");
        let mut command = Command::new("java");
        command.args(["-cp", &jars, source, &server.servers().join(","), "/locks/a"]);
        Self::start(command, "default-jdk-headless libcurator-recipes-java").await
    }

    async fn kazoo(server: &Ensemble, patterns: &[&str]) -> Self {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/kazoo_lock.py");
        // Use the system's Python, because Debian installs kazoo for that interpreter.
        let mut command = Command::new("/usr/bin/python3");
        command.args([source, &server.servers().join(","), "/locks/a"]).args(patterns);
        Self::start(command, "python3-kazoo").await
    }

    async fn start(mut command: Command, packages: &str) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap_or_else(|error| panic!("{error}; install {packages}"));
        let commands = process.stdin.take().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut peer = Self { commands, answers, _process: process };
        assert_eq!(
            peer.answer().await.as_deref(),
            Some("ready"),
            "the peer did not start; install {packages}"
        );
        peer
    }

    async fn send(&mut self, command: &str) {
        self.commands.write_all(format!("{command}\n").as_bytes()).await.unwrap();
    }

    async fn answer(&mut self) -> Option<String> {
        timeout(Duration::from_secs(60), self.answers.next_line())
            .await
            .expect("an answer of the peer")
            .unwrap()
    }

    async fn run(&mut self, command: &str) -> String {
        self.send(command).await;
        self.answer().await.expect("the peer has ended")
    }
}

/// Each library finds the lock busy while the other holds it, and is notified of the other's release.
async fn exclude_each_other(server: &Ensemble, peer: &mut Peer) {
    let backend = server.backend().await;
    assert_eq!(peer.run("try").await, "held");
    busy(&backend, &claim("a")).await;
    let ours = claim("a").queued(true);
    let notification = busy(&backend, &ours).await.notification.unwrap();
    let status = backend.status(&ours.name).await.unwrap();
    let holder = &status.holders[0];
    assert!(holder.owner.is_none() && holder.token.is_some() && !holder.label.is_empty(), "{holder:?}");
    assert_eq!(status.waiting[0].owner, Some(ours.owner));
    assert_eq!(peer.run("release").await, "released");
    timeout(TIMEOUT, notification).await.expect("a notification of the peer's release");
    held(&backend, &ours).await;

    assert_eq!(peer.run("try").await, "busy");
    peer.send("acquire").await;
    // Wait until the peer has added its node to the queue.
    let admin = server.admin().await;
    while admin.list_children("/locks/a").await.unwrap().len() < 2 {}
    // An eviction modifies the node that the peer watches, but must not give the peer the lock.
    assert!(backend.evict(&ours.name, ours.owner).await.unwrap());
    let early = timeout(Duration::from_millis(300), peer.answers.next_line()).await;
    assert!(early.is_err(), "{early:?} while polylock holds the lock");
    assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    assert_eq!(peer.answer().await.as_deref(), Some("held"));
    busy(&backend, &claim("a")).await;
    assert_eq!(peer.run("release").await, "released");
    held(&backend, &claim("a")).await;
}

#[tokio::test]
async fn curators_mutex_and_ours_exclude_each_other() {
    let server = Ensemble::start(1);
    let mut peer = Peer::curator(&server).await;
    exclude_each_other(&server, &mut peer).await;
}

#[tokio::test]
async fn kazoos_lock_with_our_pattern_and_ours_exclude_each_other() {
    let server = Ensemble::start(1);
    let mut peer = Peer::kazoo(&server, &["-lock-"]).await;
    exclude_each_other(&server, &mut peer).await;
}

/// kazoo ignores polylock's nodes unless its `extra_lock_patterns` match their names.
#[tokio::test]
async fn kazoos_lock_without_our_pattern_ignores_ours() {
    let server = Ensemble::start(1);
    let backend = server.backend().await;
    let mut peer = Peer::kazoo(&server, &[]).await;
    let ours = claim("a");
    held(&backend, &ours).await;
    assert_eq!(peer.run("try").await, "held");
    backend.release(&ours).await.unwrap();
    // polylock sees kazoo's node.
    busy(&backend, &claim("a")).await;
}
