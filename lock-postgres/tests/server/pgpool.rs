//! Tests requests behind Pgpool-II, which sends reads to a standby or answers them from its cache.

use std::{
    env, fs,
    process::{Child, Command, Stdio},
};

use lock_conformance::{
    servers::Postgres,
    support::{busy, free_port, held, until},
};
use lock_core::{
    backend::{Backend, RecordWrite, Release, Renewal, Written},
    state::RecordVersion,
};

use crate::{
    failover::{FAILOVER, make_synchronous},
    lock_batches::{acquire_all, claims, release_all},
    shared_locks::reader,
    support::{backend, claim, connect},
};

/// Pgpool-II in front of a primary and its standby. It sends every eligible read to the standby, and caches the result.
pub(crate) struct Pgpool {
    process: Child,
    address: String,
    pub(crate) primary: Postgres,
    pub(crate) standby: Postgres,
}

impl Pgpool {
    pub(crate) fn start() -> Self {
        let access = "local replication all trust\nhost all all 127.0.0.1/32 trust";
        let primary = Postgres::with_access(access).unwrap();
        let (standby, port) = (primary.standby().unwrap(), free_port());
        let folder = primary.socket_folder().display();
        let mut settings = vec![format!(
            "backend_clustering_mode = 'streaming_replication'
             listen_addresses = '127.0.0.1'
             port = {port}
             pcp_listen_addresses = ''
             pid_file_name = '{folder}/pgpool.pid'
             pool_passwd = ''
             sr_check_user = 'postgres'
             load_balance_mode = on
             write_function_list = 'nextval,setval'
             memory_cache_enabled = on
             memqcache_max_num_cache = 1000"
        )];
        let sockets = ["socket_dir", "unix_socket_directories", "pcp_socket_dir", "wd_ipc_socket_dir"];
        for name in sockets.into_iter().chain(["logdir", "memqcache_oiddir"]) {
            settings.push(format!("{name} = '{folder}'"));
        }
        for (node, server) in [&primary, &standby].into_iter().enumerate() {
            let port = server.address().port();
            settings.push(format!(
                "backend_hostname{node} = '127.0.0.1'\nbackend_port{node} = {port}\nbackend_weight{node} = {node}\n"
            ));
        }
        let file = format!("{folder}/pgpool.conf");
        fs::write(&file, settings.join("\n")).unwrap();
        // Debian installs the program outside an ordinary user's PATH.
        let path = env::var("PATH").unwrap() + ":/usr/sbin";
        let version = Command::new("pgpool").env("PATH", &path).arg("--version").output();
        version.expect("install Pgpool-II (Debian: pgpool2)");
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig=INT", "pgpool", "-n", "-f", &file, "-F", "/dev/null"]);
        let process = command.env("PATH", path).stderr(Stdio::null()).spawn().unwrap();
        Self { process, address: format!("127.0.0.1:{port}"), primary, standby }
    }

    pub(crate) async fn connect(&self) -> Box<dyn Backend> {
        until("Pgpool-II listens", || std::net::TcpStream::connect(&self.address).is_ok()).await;
        connect(&self.address, "").await.unwrap()
    }

    /// Keeps the standby from applying anything that is written later.
    async fn freeze_standby(&self) {
        let position = self.primary.sql("SELECT pg_current_wal_lsn()").unwrap();
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", position.trim());
        until("the standby has caught up", || self.standby.sql(&replayed).unwrap() == "t\n").await;
        self.standby.sql("SELECT pg_wal_replay_pause()").unwrap();
    }
}

impl Drop for Pgpool {
    fn drop(&mut self) {
        // Use SIGINT, because SIGKILL would leave Pgpool-II's children and its shared memory behind.
        let _ = Command::new("sh").args(["-c", &format!("kill -INT {}", self.process.id())]).status();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_read_sees_the_last_write() {
    let pgpool = Pgpool::start();
    let direct = backend(&pgpool.primary, "polylock").await;
    pgpool.freeze_standby().await;
    let (proxied, ours) = (pgpool.connect().await, claim("a"));
    assert!(proxied.read_record(&ours.name, "key").await.unwrap().is_none());
    assert!(proxied.record_keys(&ours.name).await.unwrap().is_empty());

    let write = RecordWrite::new("key", *b"done", RecordVersion::new(held(&direct, &ours).await.token, 1));
    assert_eq!(direct.write_record(&ours, &write).await.unwrap(), Written::Written);
    assert_eq!(proxied.read_record(&ours.name, "key").await.unwrap().unwrap().version, write.version);
    assert_eq!(proxied.record_keys(&ours.name).await.unwrap(), ["key"]);
    assert_eq!(proxied.status(&ours.name).await.unwrap().holders.len(), 1);
    assert_eq!(proxied.names("").await.unwrap(), [ours.name]);
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_work_although_the_standby_lacks_the_schema() {
    let pgpool = Pgpool::start();
    pgpool.freeze_standby().await;
    let backend = pgpool.connect().await;
    // Send enough requests for a connection to prepare its statements.
    for ours in (0..20).map(|_| claim("a").fresh(true)).chain([reader("a")]) {
        held(&backend, &ours).await;
        assert!(matches!(backend.renew(&ours).await.unwrap(), Renewal::Kept(_)));
        assert_eq!(backend.release(&ours).await.unwrap(), Release::Removed);
    }
    let many = claims("many");
    acquire_all(&backend, &many).await;
    busy(&backend, &claim("many0")).await;
    release_all(&backend, &many).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_check_describes_the_primary() {
    let pgpool = Pgpool::start();
    drop(backend(&pgpool.primary, "polylock").await);
    pgpool.freeze_standby().await;
    make_synchronous(&pgpool.primary).await;
    let mut results = Vec::new();
    for _ in 0..10 {
        let backend = pgpool.connect().await;
        assert!(backend.guarantees().meets(FAILOVER), "only the primary has `synchronous_standby_names`");
        results.push((backend.guarantees(), backend.server_info().await.unwrap().findings));
        backend.close().await;
    }
    results.dedup();
    assert!(matches!(&results[..], [(_, found)] if found.iter().all(|it| !it.is_error)), "{results:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_shows_records_only_to_a_client_that_takes_no_locks() {
    let primary = Postgres::start(&[]).unwrap();
    drop(backend(&primary, "polylock").await);
    let standby = primary.standby().unwrap();
    let (backend, name) = (backend(&standby, "polylock").await, claim("a").name);
    assert!(backend.read_record(&name, "").await.unwrap().is_none());
    backend.acquire(&claim("a")).await.unwrap_err();
    for error in
        [backend.read_record(&name, "").await.unwrap_err(), backend.record_keys(&name).await.unwrap_err()]
    {
        assert!(error.is_transient() && error.to_string().contains("connect to the primary"), "{error}");
    }
    assert!(backend.status(&name).await.unwrap().holders.is_empty());
}
