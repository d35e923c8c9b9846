//! Tests clients that compete for locks on a Galera cluster, through one node or through different nodes.

use std::{
    fs, mem,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use futures_util::future::join_all;
use lock_core::{
    __private::unless_busy,
    FencingToken, Guard, Lock, Locks, Options,
    backend::{Attempt, Backend, Claim, RecordWrite, Release, Shares, Written},
    guarantees::Faults,
    state::RecordVersion,
};
use lock_mysql::MysqlBackend;
use sqlx::{Connection, MySqlConnection};
use tokio::{sync::Mutex, time::timeout};

use crate::support::{Kind, Server, TIMEOUT, lasting, until};

const LIBRARY: &str = "/usr/lib/galera/libgalera_smm.so";

/// How many conflicts between the nodes a test must have seen.
const CONFLICTS: u32 = 10;

/// The state `Synced` of a node, in which it serves requests.
const SYNCED: u32 = 4;

/// The ids of the cluster's history and of its two members.
const HISTORY: &str = "6f1d2c3a-0000-11f1-8000-000000000001";
const MEMBERS: [&str; 2] = ["00000001-0000-11f1-8000-000000000001", "00000002-0000-11f1-8000-000000000002"];

struct Cluster {
    nodes: [Server; 2],
}

impl Cluster {
    async fn start() -> Self {
        assert!(Path::new(LIBRARY).is_file(), "{LIBRARY} must be there (Debian: apt-get install galera-4)");
        // Choose loopback addresses that other tests do not use.
        let addresses = [2, 3].map(|last| free(Ipv4Addr::new(127, 0, 0, last)));
        // Start the nodes concurrently, because neither serves requests until both are running.
        let nodes = thread::scope(|scope| {
            let starting = [0, 1].map(|node| scope.spawn(move || start_node(node, addresses)));
            starting.map(|node| node.join().expect("a node that serves"))
        });
        for node in &nodes {
            until("both nodes are in the cluster", || node.status("wsrep_cluster_size") == 2).await;
            until("the node is synced", || node.status("wsrep_local_state") == SYNCED).await;
        }
        Self { nodes }
    }

    /// Connects two clients to each node. The clients create the tables.
    async fn clients(&self, ttl: Duration) -> Vec<Client> {
        let [first, second] = &self.nodes;
        first.sql("CREATE TABLE counter (id INT PRIMARY KEY, value INT); INSERT INTO counter VALUES (1, 0)");
        join_all([first, second, first, second].map(|node| Client::new(node, ttl))).await
    }

    /// Returns how many transactions were rolled back because they conflicted with a transaction on the other node, or
    /// with a statement that creates a table.
    fn conflicts(&self) -> u32 {
        let rolled_back =
            |node: &Server| node.status("wsrep_local_cert_failures") + node.status("wsrep_local_bf_aborts");
        self.nodes.iter().map(rolled_back).sum()
    }

    async fn have_counted(&self, visits: u32) {
        for node in &self.nodes {
            let counted = || node.sql("SELECT value FROM counter").trim() == visits.to_string();
            until("all that was counted", counted).await;
        }
    }
}

fn free(ip: Ipv4Addr) -> SocketAddr {
    TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap()
}

fn start_node(node: usize, addresses: [SocketAddr; 2]) -> Server {
    let [first, second] = addresses;
    let options = [
        format!("--wsrep-provider={LIBRARY}"),
        // Give the cluster a unique name, because another test's cluster may have used one of these addresses.
        format!("--wsrep-cluster-name=polylock-{}-{}", first.port(), second.port()),
        format!("--wsrep-cluster-address=gcomm://{first},{second}"),
        format!("--wsrep-node-address={}", addresses[node].ip()),
        format!("--wsrep-provider-options=gmcast.listen_addr=tcp://{};gcache.size=8M", addresses[node]),
        "--wsrep-on=ON".into(),
        "--wsrep-sst-method=skip".into(),
        "--binlog-format=ROW".into(),
        "--innodb-autoinc-lock-mode=2".into(),
    ];
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    Server::start_on(Kind::MariaDb, &options, |data| write_state(data, MEMBERS[node]))
}

/// Writes the state of a node that was synced when both nodes stopped. So neither node copies the other's
/// data, which would need the scripts of Debian's `mariadb-server`.
fn write_state(data: &Path, member: &str) {
    let state = format!("version: 2.1\nuuid: {HISTORY}\nseqno: 0\nsafe_to_bootstrap: 0\n");
    fs::write(data.join("grastate.dat"), state).unwrap();
    let [first, second] = MEMBERS;
    let view = format!(
        "my_uuid: {member}\n#vwbeg\nview_id: 3 {first} 1\nbootstrap: 0\n\
         member: {first} 0\nmember: {second} 0\n#vwend\n"
    );
    fs::write(data.join("gvwstate.dat"), view).unwrap();
}

/// How a client acquires the lock.
#[derive(Clone, Copy)]
enum How {
    Tries,
    Waits,
}

/// Acquires the lock, and then increments a counter on its node.
struct Client {
    locks: Locks,
    lock: Lock,
    connection: Mutex<MySqlConnection>,
}

impl Client {
    async fn new(node: &Server, ttl: Duration) -> Self {
        let locks = Locks::with_options(node.backend().await, Options::default().with_ttl(ttl)).unwrap();
        let lock = locks.lock("a").unwrap();
        let connection = MySqlConnection::connect(&node.url()).await.unwrap();
        Self { locks, lock, connection: Mutex::new(connection) }
    }

    async fn acquire(&self, how: How) -> Guard {
        match how {
            How::Waits => self.lock.acquire().await.unwrap(),
            How::Tries => loop {
                if let Some(guard) = unless_busy(self.lock.try_acquire().await).unwrap() {
                    return guard;
                }
            },
        }
    }

    /// Increments the counter with a separate read and write, so that updates are lost unless the lock excludes others.
    async fn count(&self) {
        let mut connection = self.connection.lock().await;
        let counted: i32 =
            sqlx::query_scalar("SELECT value FROM counter").fetch_one(&mut *connection).await.unwrap();
        let write = sqlx::query("UPDATE counter SET value = ?").bind(counted + 1);
        write.execute(&mut *connection).await.unwrap();
    }
}

/// Checks that only one client holds the lock at a time, and that tokens grow.
#[derive(Default)]
struct Exclusive {
    inside: AtomicU32,
    last: Mutex<Option<FencingToken>>,
}

impl Exclusive {
    async fn visit(&self, client: &Client, how: How) {
        let guard = client.acquire(how).await;
        assert_eq!(self.inside.fetch_add(1, Ordering::SeqCst), 0, "two clients hold the lock");
        let token = Some(guard.fencing_token());
        let last = mem::replace(&mut *self.last.lock().await, token);
        assert!(last < token, "{token:?} is not larger than {last:?}");
        client.count().await;
        self.inside.fetch_sub(1, Ordering::SeqCst);
        guard.release().await.unwrap();
    }
}

/// Lets all clients compete for the lock, for at least `least` rounds and until there were enough conflicts. Returns
/// the number of rounds.
async fn contend(cluster: &Cluster, clients: &[Client], how: How, least: u32) -> u32 {
    let room = Exclusive::default();
    let mut rounds = 0;
    let contended = timeout(TIMEOUT, async {
        while rounds < least || cluster.conflicts() < CONFLICTS {
            join_all(clients.iter().map(|client| room.visit(client, how))).await;
            rounds += 1;
        }
    });
    let ended = contended.await;
    assert!(ended.is_ok(), "{} conflicts in {rounds} rounds", cluster.conflicts());
    rounds
}

async fn clients_of_two_nodes_take_turns(how: How, ttl: Duration, least: u32) {
    let cluster = Cluster::start().await;
    let clients = cluster.clients(ttl).await;
    let rounds = contend(&cluster, &clients, how, least).await;
    cluster.have_counted(rounds * u32::try_from(clients.len()).unwrap()).await;
    for client in clients {
        // Check the statistics, because polylock retries after transient errors, so callers never see them.
        let counts = client.locks.statistics();
        assert_eq!((counts.acquire.errors, counts.release.errors, counts.lost), (0, 0, 0), "{counts:?}");
    }
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn try_acquire_works_on_two_nodes() {
    clients_of_two_nodes_take_turns(How::Tries, Duration::from_secs(10), 20).await;
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn acquire_works_on_two_nodes() {
    // Use a short ttl. A release notifies nobody on the other node, so waiters depend on their three retries per ttl.
    clients_of_two_nodes_take_turns(How::Waits, Duration::from_secs(2), 4).await;
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_node_guarantees_nothing_through_faults() {
    let cluster = Cluster::start().await;
    for node in &cluster.nodes {
        let guarantees = node.backend().await.guarantees();
        assert_eq!((guarantees.exclusion, guarantees.fencing), (Faults::NONE, Faults::NONE));
    }
}

/// Lets three clients of one node start on new tables, and ask eight locks for these shares at once. `fit` clients must
/// get each lock.
///
/// The clients create the missing tables meanwhile, which makes Galera roll back the transactions that use them.
async fn first_use_of_one_node(shares: Shares, fit: usize) {
    let cluster = Cluster::start().await;
    let node = &cluster.nodes[0];
    for round in 0..25 {
        let table = format!("round_{round}");
        let options = node.options().table(&table).unwrap();
        let clients =
            join_all([(); 3].map(async |()| MysqlBackend::connect(options.clone()).await.unwrap())).await;
        let claims = |client| (0..8).map(move |lock| (client, lasting(&lock.to_string()).sharing(shares)));
        let claims: Vec<_> =
            clients.iter().flat_map(claims).map(|(client, claim)| (client, claim.queued(false))).collect();
        let granted = join_all(claims.iter().map(|(client, claim)| take_and_write(client, claim))).await;
        let holders: Vec<_> = claims.iter().zip(granted).filter_map(|(it, got)| got.then_some(it)).collect();
        assert_eq!(holders.len(), 8 * fit, "holders in round {round}");
        if shares == Shares::ALL {
            assert_eq!(
                node.sql(&format!("SELECT COUNT(*) FROM {table}_record")).trim(),
                "8",
                "round {round}"
            );
        }
        for (client, claim) in holders {
            assert_eq!(client.release(claim).await.unwrap(), Release::Removed, "round {round}");
        }
    }
}

/// Returns `true` if the claim gets its lock. An exclusive holder also writes a record.
async fn take_and_write(client: &MysqlBackend, claim: &Claim) -> bool {
    let Attempt::Held(grant) = client.acquire(claim).await.unwrap() else { return false };
    if claim.shares == Shares::ALL {
        let write = RecordWrite::new("", *b"done", RecordVersion::new(grant.token, 1));
        assert_eq!(client.write_record(claim, &write).await.unwrap(), Written::Written);
    }
    true
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_semaphore_on_new_tables_admits_only_as_many_as_fit() {
    first_use_of_one_node(Shares::permit_of(2).unwrap(), 2).await;
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn every_reader_on_new_tables_is_stored() {
    first_use_of_one_node(Shares::ONE, 3).await;
}

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_lock_on_new_tables_has_one_holder_whose_record_is_stored() {
    first_use_of_one_node(Shares::ALL, 1).await;
}
