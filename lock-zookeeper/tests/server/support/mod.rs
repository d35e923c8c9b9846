//! ZooKeeper servers for one test, and how to control them.

mod tap;

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{Arc, mpsc},
    time::Duration,
};

pub(crate) use lock_conformance::logs::Log;
pub(crate) use lock_conformance::support::{TIMEOUT, busy, held, held_eventually};
use lock_conformance::{Server, ServerAction, servers::ZooKeeper};
use lock_core::{
    Name,
    backend::{BackgroundThread, Claim, Owner},
};
use lock_zookeeper::{ZookeeperBackend, ZookeeperOptions};
use tracing::{dispatcher, subscriber::DefaultGuard};
use zookeeper_client::Client;

pub(crate) use tap::{SET_WATCHES, Tap};

/// The `tickTime` of the test servers, which is short enough for a session timeout of half a second.
pub(crate) const TICK: Duration = ZooKeeper::TICK;

const JARS: &str =
    "/usr/share/java/zookeeper.jar:/usr/share/java/zookeeper-jute.jar:/usr/share/java/slf4j-simple.jar";

/// Records the log of this thread and of the background thread until the guards are dropped.
pub(crate) fn log() -> (Log, (DefaultGuard, Arc<BackgroundThread>)) {
    let (log, guard) = Log::start();
    let thread = BackgroundThread::shared().unwrap();
    let (subscriber, (set, is_set)) = (dispatcher::get_default(Clone::clone), mpsc::channel());
    thread.runtime().spawn(async move {
        // Leak the guard, so that the subscriber stays set until the background thread ends.
        std::mem::forget(dispatcher::set_default(&subscriber));
        set.send(()).unwrap();
    });
    is_set.recv().unwrap();
    (log, (guard, thread))
}

/// An ensemble on ports of its own, killed when dropped.
pub(crate) struct Ensemble {
    members: Vec<ZooKeeper>,
}

impl Ensemble {
    /// Starts one server, or an ensemble with a leader.
    pub(crate) fn start(members: usize) -> Self {
        Self::configured(members, "")
    }

    /// Starts servers with additional lines of configuration, which override the default ones.
    pub(crate) fn configured(members: usize, more: &str) -> Self {
        let ensemble = ZooKeeper::start_with(members, more, &["-Dznode.container.checkIntervalMs=100"]);
        Self { members: ensemble.unwrap().into_members() }
    }

    /// Returns the addresses of all members.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.members.iter().map(|member| member.address().to_string()).collect()
    }

    pub(crate) fn options(&self) -> ZookeeperOptions {
        options(self.servers())
    }

    /// Returns options that connect only to `member`.
    pub(crate) fn options_of(&self, member: usize) -> ZookeeperOptions {
        options([self.servers()[member].clone()])
    }

    pub(crate) async fn backend(&self) -> ZookeeperBackend {
        ZookeeperBackend::connect(self.options()).await.unwrap()
    }

    /// Returns a plain ZooKeeper client, with which a test can inspect and change the nodes.
    pub(crate) async fn admin(&self) -> Client {
        // Use a long session timeout, because the default of a few seconds can expire on a busy machine.
        Client::connector().with_session_timeout(TIMEOUT).connect(&self.servers().join(",")).await.unwrap()
    }

    /// Returns the index of the leader.
    pub(crate) fn leader(&self) -> usize {
        let leads =
            |member: &ZooKeeper| member.four_letters("srvr").is_ok_and(|text| text.contains("Mode: leader"));
        self.members.iter().position(leads).expect("a leader")
    }

    /// Returns the index of the member that a session is connected to.
    pub(crate) fn member_of(&self, session: i64) -> usize {
        let serves = |member: &ZooKeeper| {
            let connections = member.four_letters("cons");
            connections.is_ok_and(|text| text.contains(&format!("sid=0x{session:x}")))
        };
        self.members.iter().position(serves).expect("the session is connected")
    }

    /// Returns the data directory of the first member.
    pub(crate) fn data(&self) -> PathBuf {
        self.members[0].data()
    }

    pub(crate) fn kill(&self, member: usize) {
        self.members[member].act(ServerAction::Kill).unwrap();
    }

    /// Starts a killed member again with its data.
    pub(crate) fn restart(&self, member: usize) {
        self.members[member].act(ServerAction::Start).unwrap();
    }

    /// Sets fields of nodes, given as path, field and value: `cversion` is the sequence number of the next
    /// child, and `mtime` the time of the last write. This restarts the first member.
    pub(crate) fn set_stats(&self, stats: &[(&str, &str, i64)]) {
        self.kill(0);
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/support/SetStat.java");
        let mut command = Command::new("java");
        command.args(["-cp", JARS, source]).arg(self.members[0].data());
        for (path, field, value) in stats {
            command.args([path, field, &*value.to_string()]);
        }
        let status = command.stderr(Stdio::null()).status();
        assert!(status.unwrap().success(), "install default-jdk-headless");
        self.restart(0);
    }

    pub(crate) fn pause(&self, member: usize) {
        self.members[member].act(ServerAction::Stop).unwrap();
    }

    pub(crate) fn resume(&self, member: usize) {
        self.members[member].act(ServerAction::Continue).unwrap();
    }

    /// Closes a session through a new connection to the first member. Its client sees the session as expired.
    pub(crate) fn close_session(&self, id: i64) {
        let close = [1_i32.to_be_bytes(), (-11_i32).to_be_bytes()].concat();
        // Read the answers to the connect and close requests, until the server closes the connection.
        self.request_in_session(id, close, |mut stream| stream.read_to_end(&mut Vec::new()).unwrap());
    }

    /// Creates an ephemeral sequential node in a session on the first member, without the session's client.
    pub(crate) fn create_in_session(&self, id: i64, path: &str) {
        let text =
            |text: &str| [&i32::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        let number = |number: i32| number.to_be_bytes().to_vec();
        // The fields are the request number, the request type, the path, the data, an ACL with one entry, and the
        // node's type.
        let parts = [number(1), number(1), text(path), text(""), number(1), number(31), text("world")];
        let create = [parts.concat(), text("anyone"), number(3)].concat();
        let answer = self.request_in_session(id, create, |mut stream| {
            let mut answer = Vec::new();
            for _ in 0..2 {
                let mut length = [0; 4];
                stream.read_exact(&mut length).unwrap();
                answer = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
                stream.read_exact(&mut answer).unwrap();
            }
            answer
        });
        // The error code comes after the request number and the transaction number.
        assert_eq!(answer[12..16], [0; 4], "{path} was not made");
    }

    /// Moves a session to a new connection, and sends one request on it.
    ///
    /// The background thread is blocked meanwhile, because the session's client would move the session back.
    /// For the same reason the test needs a runtime with one thread, which this call blocks.
    fn request_in_session<T>(&self, id: i64, request: Vec<u8>, read: impl FnOnce(TcpStream) -> T) -> T {
        let thread = BackgroundThread::shared().unwrap();
        let ((_resume, resumed), (block, blocked)) = (mpsc::channel::<()>(), mpsc::channel());
        thread.runtime().spawn(async move {
            block.send(()).unwrap();
            let _ = resumed.recv();
        });
        blocked.recv().unwrap();
        // A connect request consists of the protocol version, the last transaction, the timeout, the session ID, the
        // password and a read-only flag.
        let mut connect = vec![0; 12];
        connect.extend(10_000_i32.to_be_bytes());
        connect.extend(id.to_be_bytes());
        connect.extend(16_i32.to_be_bytes());
        connect.extend(password(id));
        connect.push(0);
        let mut stream = TcpStream::connect(self.members[0].address()).unwrap();
        for frame in [connect, request] {
            stream.write_all(&i32::try_from(frame.len()).unwrap().to_be_bytes()).unwrap();
            stream.write_all(&frame).unwrap();
        }
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        read(stream)
    }

    /// Returns the number of watches on the first member.
    pub(crate) fn watches(&self) -> usize {
        let summary = self.four_letters("wchs");
        summary.lines().last().unwrap().split(':').next_back().unwrap().trim().parse().unwrap()
    }

    /// Sends a four-letter command to the first member.
    pub(crate) fn four_letters(&self, command: &str) -> String {
        self.members[0].four_letters(command).unwrap()
    }
}

/// Computes a session's password as the server does, by seeding Java's random generator with the session ID.
fn password(session: i64) -> Vec<u8> {
    const FACTOR: i64 = 0x5_deec_e66d;
    let mut seed = session ^ 0xb341_5c00 ^ FACTOR;
    (0..4)
        .flat_map(|_| {
            seed = seed.wrapping_mul(FACTOR).wrapping_add(0xb) & ((1 << 48) - 1);
            ((seed >> 16) as i32).to_le_bytes()
        })
        .collect()
}

pub(crate) fn options(servers: impl IntoIterator<Item = String>) -> ZookeeperOptions {
    let options = ZookeeperOptions::new(servers).root("/locks").unwrap();
    options.tick(TICK).connect_timeout(Duration::from_secs(5))
}

pub(crate) fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

/// Makes a claim with a lease of ten seconds.
pub(crate) fn claim(of: &str) -> Claim {
    Claim::new(name(of), Owner::random().unwrap(), Duration::from_secs(10)).labelled("test")
}

/// Makes a claim whose lease is longer than any test.
pub(crate) fn long_claim(of: &str) -> Claim {
    Claim::new(name(of), Owner::random().unwrap(), Duration::from_secs(300))
}

/// Waits until a node has this many children.
pub(crate) async fn until_children(admin: &Client, path: &str, count: usize) {
    let reached = async {
        while admin.list_children(path).await.unwrap().len() != count {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached)
        .await
        .unwrap_or_else(|_| panic!("{path} has not {count} children"));
}
