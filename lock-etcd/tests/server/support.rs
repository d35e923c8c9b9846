//! etcd servers for one test, and how to control them.

use std::{
    path::PathBuf,
    process::{Command, Output},
    time::{Duration, Instant},
};

use etcd_client::{Client, GetOptions};
pub(crate) use lock_conformance::relay::Relay;
pub(crate) use lock_conformance::support::{TIMEOUT, busy, held, held_eventually, until_answered};
use lock_conformance::{Server as _, ServerAction, servers::Etcd};
use lock_core::{
    Name,
    backend::{Backend, Claim, Owner, Url},
};
use lock_etcd::{EtcdBackend, EtcdOptions};

/// This flag lowers the cost of hashing passwords, so that logins are fast.
const CHEAP_PASSWORDS: &str = "--bcrypt-cost=4";

/// A member of a cluster. It is killed when dropped.
pub(crate) struct Server(Etcd);

impl Server {
    /// Starts a cluster with one member.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self(Etcd::start_with("etcd", 1, &[&[CHEAP_PASSWORDS], arguments].concat()).unwrap())
    }

    /// Starts one member of the newest etcd that `cargo xtask test --full` installs.
    pub(crate) fn newest() -> Self {
        let program = std::env::var("POLYLOCK_NEWEST_ETCD").expect("POLYLOCK_NEWEST_ETCD is not set");
        Self(Etcd::start_with(&program, 1, &[CHEAP_PASSWORDS]).unwrap())
    }

    /// Starts a cluster with three members.
    pub(crate) fn cluster(program: &str) -> Vec<Self> {
        Etcd::cluster(program).unwrap().into_members().into_iter().map(Self).collect()
    }

    /// Starts etcd's gRPC proxy in front of this member.
    pub(crate) fn proxy(&self) -> Self {
        Self(self.0.proxy().unwrap())
    }

    pub(crate) fn address(&self) -> String {
        self.0.address().to_string()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.0.data()
    }

    pub(crate) fn url(&self) -> String {
        format!("etcd://{}", self.address())
    }

    pub(crate) async fn backend(&self) -> EtcdBackend {
        EtcdBackend::connect(EtcdOptions::new([self.address()]).unwrap().connect_timeout(TIMEOUT))
            .await
            .unwrap()
    }

    /// Returns a plain etcd client, with which a test can inspect and change the keys.
    pub(crate) async fn admin(&self) -> Client {
        Client::connect([self.address()], None).await.unwrap()
    }

    pub(crate) fn etcdctl(&self) -> Command {
        self.0.etcdctl()
    }

    /// Runs `etcdctl`, which must succeed.
    pub(crate) fn control(&self, arguments: &[&str]) -> Output {
        let output = self.etcdctl().args(arguments).output().expect("etcdctl must be installed");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        output
    }

    pub(crate) fn kill(&self) {
        self.0.act(ServerAction::Kill).unwrap();
    }

    /// Starts a [killed](Self::kill) server again with its data.
    pub(crate) fn restart(&self) {
        self.0.act(ServerAction::Start).unwrap();
    }

    /// Stops the process. Returns when none of its threads runs.
    pub(crate) fn pause(&self) {
        self.0.act(ServerAction::Stop).unwrap();
    }

    pub(crate) fn resume(&self) {
        self.0.act(ServerAction::Continue).unwrap();
    }

    /// Returns how many gRPC messages the server has received from clients.
    pub(crate) fn messages(&self) -> u64 {
        self.messages_of("")
    }

    /// Returns how many gRPC messages the server has received for this method.
    pub(crate) fn messages_of(&self, method: &str) -> u64 {
        self.metric("grpc_server_msg_received_total", &[method])
    }

    /// Returns the sum of the counters called `name` whose labels contain all of `words`.
    pub(crate) fn metric(&self, name: &str, words: &[&str]) -> u64 {
        let page = self.0.metrics().unwrap();
        let lines = page.lines().filter(|line| {
            line.split(['{', ' ']).next() == Some(name) && words.iter().all(|word| line.contains(word))
        });
        let numbers = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64);
        numbers.sum()
    }
}

/// Returns the programs to test: the installed etcd and a newer version.
pub(crate) fn programs() -> [String; 2] {
    ["etcd".into(), Etcd::newer().unwrap()]
}

pub(crate) async fn connect(url: &str) -> lock_core::Result<Box<dyn Backend>> {
    (lock_etcd::DRIVER.connect)(Url::parse(url)?).await
}

/// Returns the name under which `etcdctl lock` takes the lock `name`.
pub(crate) fn lock_name(server: &Server, name: &str) -> String {
    (lock_etcd::DRIVER.key)(&Url::parse(&server.url()).unwrap(), &Name::new(name).unwrap()).unwrap()
}

/// Makes a waiting claim with a lease of 10 s.
pub(crate) fn claim(on: &str) -> Claim {
    claim_for(on, Duration::from_secs(10))
}

pub(crate) fn claim_for(on: &str, lease: Duration) -> Claim {
    Claim::new(Name::new(on).unwrap(), Owner::random().unwrap(), lease).queued(true).labelled("test")
}

/// Waits for a future that must complete in time.
pub(crate) async fn soon<F: Future>(what: &str, future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("not seen: {what}"))
}

pub(crate) async fn leases(admin: &mut Client) -> usize {
    admin.leases().await.unwrap().leases().len()
}

/// Waits until the server has this many leases.
pub(crate) async fn until_leases(admin: &mut Client, count: usize) {
    let since = Instant::now();
    loop {
        let found = leases(admin).await;
        if found == count {
            return;
        }
        assert!(since.elapsed() < TIMEOUT, "{found} leases instead of {count}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns all keys with the default prefix.
pub(crate) async fn keys(admin: &mut Client) -> Vec<String> {
    let found = admin.get("polylock/", Some(GetOptions::new().with_prefix())).await.unwrap();
    found.kvs().iter().map(|kv| kv.key_str().unwrap().to_owned()).collect()
}
