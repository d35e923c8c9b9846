use std::{fs, io, net::SocketAddr, time::Duration};

use super::{Redis, ServerProcess, TIMEOUT, free_address, on_free_ports, redis, resp, until};
use crate::{Need, Server, ServerAction, process::guarded};

/// A Redis primary, its replica, and their sentinels.
///
/// Actions apply to all processes at once, or to the primary. Use [`servers`](Self::servers) to make a single
/// server fail.
#[derive(Debug)]
pub struct SentinelGroup {
    servers: [Redis; 2],
    sentinels: Vec<Sentinel>,
}

/// The process of one sentinel, which stores its state in its configuration file.
#[derive(Debug)]
struct Sentinel {
    address: SocketAddr,
    process: ServerProcess,
}

/// The name under which the sentinels monitor the primary.
const NAME: &str = "mymaster";

impl SentinelGroup {
    /// The faults and features that these servers support.
    pub const OFFERS: &'static [Need] =
        &[Need::ServerProcess, Need::DeleteRecord, Need::LoseData, Need::Members];

    /// Starts a primary, a replica and their sentinels, and waits until a failover is possible.
    ///
    /// `options` apply to both servers. The sentinels start a failover when the primary has not answered for
    /// `failover_after`.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn start(options: &[&str], sentinels: usize, failover_after: Duration) -> io::Result<Self> {
        let primary = Redis::start(options)?;
        let port = primary.address().port().to_string();
        let replica = Redis::start(&[options, &["--replicaof", "127.0.0.1", &port]].concat())?;
        let monitor = format!("{NAME} 127.0.0.1 {port} {}", sentinels / 2 + 1);
        let sentinels = (0..sentinels).map(|_| on_free_ports(|| Sentinel::start(&monitor, failover_after)));
        let sentinels = sentinels.collect::<io::Result<Vec<_>>>()?;
        let group = Self { servers: [primary, replica], sentinels };
        group.wait_until_ready()?;
        Ok(group)
    }

    /// Returns the original primary and replica. A restarted server has its original role until the sentinels
    /// change it.
    pub fn servers(&self) -> &[Redis; 2] {
        &self.servers
    }

    /// Returns the server that the first sentinel names as the primary.
    ///
    /// # Errors
    ///
    /// Returns an error if the sentinel does not answer.
    pub fn primary(&self) -> io::Result<&Redis> {
        let named = self.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME])?;
        let has_port = |server: &&Redis| named.ends_with(&format!("\n{}", server.address().port()));
        self.servers.iter().find(has_port).ok_or_else(|| io::Error::other(format!("unknown primary {named}")))
    }

    /// Lets the sentinels promote the replica, although the primary works.
    ///
    /// # Errors
    ///
    /// Returns an error if the sentinels refuse, or nothing has changed after a minute.
    pub fn failover(&self) -> io::Result<()> {
        let before = self.primary()?.address();
        // Retry, because a sentinel refuses a failover while it has no recent answer from the replica.
        until("the failover begins", || {
            self.ask(&["SENTINEL", "FAILOVER", NAME]).map(|answer| answer == "OK")
        })?;
        until("the failover ends", || self.primary().map(|primary| primary.address() != before))
    }

    /// Sends a command to the first sentinel.
    ///
    /// # Errors
    ///
    /// Returns an error if the sentinel refuses the command or does not answer.
    pub fn ask(&self, words: &[&str]) -> io::Result<String> {
        self.sentinels[0].ask(words)
    }

    fn wait_until_ready(&self) -> io::Result<()> {
        for sentinel in &self.sentinels {
            // Shorten the default periods, which are several seconds long. `ping-period` cannot be much shorter: while
            // the primary is down, the replica is polled once a second, and is promoted only if its last answer is less
            // than five ping periods old.
            let periods = "info-period 200 ping-period 300 ask-period 100 publish-period 100 \
                           election-timeout 1000 min-link-reconnect-period 200";
            let debug: Vec<_> = ["SENTINEL", "DEBUG"].into_iter().chain(periods.split(' ')).collect();
            sentinel.ask(&debug)?;
        }
        for sentinel in &self.sentinels {
            until("the sentinels know each other and the replica", || {
                let quorum = sentinel.ask(&["SENTINEL", "CKQUORUM", NAME])?;
                let replicas = sentinel.ask(&["SENTINEL", "REPLICAS", NAME])?;
                Ok(quorum.starts_with(&format!("OK {} usable", self.sentinels.len()))
                    && replicas.contains("master-link-status\nok"))
            })?;
        }
        Ok(())
    }

    fn each_sentinel(&self, act: impl Fn(&Sentinel) -> io::Result<()>) -> io::Result<()> {
        self.sentinels.iter().try_for_each(act)
    }
}

impl Sentinel {
    fn start(monitor: &str, failover_after: Duration) -> io::Result<Self> {
        let sentinel = Self { address: free_address()?, process: ServerProcess::new(redis::PROGRAM)? };
        let folder = sentinel.process.folder();
        let configuration = format!(
            "port {}\nbind 127.0.0.1\ndir {}\nsentinel monitor {monitor}\n\
             sentinel down-after-milliseconds {NAME} {}\nsentinel failover-timeout {NAME} 2000\n",
            sentinel.address.port(),
            folder.display(),
            failover_after.as_millis()
        );
        fs::write(folder.join("sentinel.conf"), configuration)?;
        sentinel.run().map(|()| sentinel)
    }

    fn run(&self) -> io::Result<()> {
        let mut command = guarded(redis::PROGRAM);
        command.arg(self.process.folder().join("sentinel.conf")).arg("--sentinel");
        self.process.start(command, || self.ask(&["PING"]).is_ok())
    }

    fn ask(&self, words: &[&str]) -> io::Result<String> {
        resp::command(self.address, TIMEOUT, words)
    }
}

impl Server for SentinelGroup {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        let sentinels: Vec<_> = self.sentinels.iter().map(|sentinel| sentinel.address.to_string()).collect();
        format!("redis-sentinel://{}/{NAME}", sentinels.join(","))
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::Stop | ServerAction::Continue | ServerAction::Kill => {
                self.servers.iter().try_for_each(|server| server.act(action))?;
                self.each_sentinel(|sentinel| sentinel.process.act(action))
            }
            ServerAction::Start | ServerAction::StartEmpty => {
                // Retry each start, because a reconnecting client may briefly occupy the server's port.
                for server in &self.servers {
                    until("the server starts again", || server.act(action).map(|()| true))?;
                }
                self.each_sentinel(|s| until("the sentinel starts again", || s.run().map(|()| true)))?;
                self.wait_until_ready()
            }
            _ => self.primary()?.act(action),
        }
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        self.primary()?.command(words)
    }

    fn version(&self) -> Option<String> {
        self.servers[0].version()
    }
}
