use std::{collections::HashSet, io, net::SocketAddr};

use super::{Redis, free_address, owned, redis, until};
use crate::{Need, Server, ServerAction};

/// A Redis Cluster: three primaries, each with a replica.
///
/// Actions apply to all primaries, or to the one that has the lock. Use [`nodes`](Self::nodes) to make a
/// single node fail. No replica takes over by itself.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: Vec<Redis>,
}

/// The range of hash slots that each primary starts with.
const SLOTS: [[&str; 2]; 3] = [["0", "5460"], ["5461", "10922"], ["10923", "16383"]];

/// Maximum number of slots that move at once.
const MOVED_AT_ONCE: usize = 50;

impl RedisCluster {
    /// The faults and features that these servers support.
    pub const OFFERS: &'static [Need] =
        &[Need::DeleteRecord, Need::LoseData, Need::KillClients, Need::MoveLocks, Need::Members];

    /// Starts the nodes with these options, and waits until all hash slots are served.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn start(options: &[&str]) -> io::Result<Self> {
        let node = || {
            Redis::start_with(redis::PROGRAM, |_| {
                // Choose the cluster bus port explicitly, because its default, the client port plus 10000, may be out
                // of range.
                let port = free_address()?.port().to_string();
                let cluster = ["--cluster-enabled", "yes", "--cluster-port", &port];
                // If a node fails, let the other nodes keep serving, and do not promote its replica.
                let failures =
                    ["--cluster-require-full-coverage", "no", "--cluster-replica-no-failover", "yes"];
                // Use a short timeout at first, because new nodes wait this long, and at least 2 s, before they are
                // ready.
                let timeout = ["--cluster-node-timeout", "2000"];
                Ok(owned(&[options, &cluster, &failures, &timeout].concat()))
            })
        };
        let cluster = Self { nodes: (0..2 * SLOTS.len()).map(|_| node()).collect::<io::Result<_>>()? };
        cluster.join()?;
        for node in &cluster.nodes {
            // Raise the timeout, so that a stall of the machine does not count as a node failure.
            node.command(&["CONFIG", "SET", "cluster-node-timeout", "60000"])?;
        }
        Ok(cluster)
    }

    /// Returns the nodes: first the three that were primaries at the start, then their replicas.
    pub fn nodes(&self) -> &[Redis] {
        &self.nodes
    }

    /// Returns the primary that serves this key.
    ///
    /// # Errors
    ///
    /// Returns an error if no primary serves the key.
    pub fn node_of(&self, key: &str) -> io::Result<&Redis> {
        let serves = |node: &&Redis| node.command(&["EXISTS", key]).is_ok();
        self.nodes.iter().find(serves).ok_or_else(|| io::Error::other(format!("no node serves {key}")))
    }

    /// Promotes this replica. If its primary is running, no write is lost.
    ///
    /// This imitates a plain `CLUSTER FAILOVER`, which the nodes refuse to repeat in quick succession.
    ///
    /// # Errors
    ///
    /// Returns an error if the replica refuses, or has not caught up with its primary after a minute.
    pub fn failover(&self, replica: &Redis) -> io::Result<()> {
        let port = field(replica, "master_port")?;
        let primary = self.nodes.iter().find(|node| node.address().port().to_string() == port);
        let primary =
            primary.filter(|primary| primary.command(&["CLIENT", "PAUSE", "20000", "WRITE"]).is_ok());
        if let Some(primary) = primary {
            until("the replica has all writes", || {
                Ok(field(primary, "master_repl_offset")? == field(replica, "master_repl_offset")?)
            })?;
        }
        replica.command(&["CLUSTER", "FAILOVER", "TAKEOVER"])?;
        if let Some(primary) = primary {
            until("the old primary is a replica", || Ok(!is_primary(primary)?))?;
            primary.command(&["CLIENT", "UNPAUSE"])?;
        }
        Ok(())
    }

    /// Moves a hash slot to another primary, with all its keys, as `redis-cli --cluster reshard` does.
    ///
    /// # Errors
    ///
    /// Returns an error if one of the nodes refuses.
    pub fn move_slot(&self, slot: &str, from: &Redis, to: &Redis) -> io::Result<()> {
        let [from_id, to_id] = [from.command(&["CLUSTER", "MYID"])?, to.command(&["CLUSTER", "MYID"])?];
        to.command(&["CLUSTER", "SETSLOT", slot, "IMPORTING", &from_id])?;
        from.command(&["CLUSTER", "SETSLOT", slot, "MIGRATING", &to_id])?;
        let port = to.address().port().to_string();
        loop {
            let keys = from.command(&["CLUSTER", "GETKEYSINSLOT", slot, "100"])?;
            if keys.is_empty() {
                break;
            }
            let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
            from.command(&migrate.into_iter().chain(keys.lines()).collect::<Vec<_>>())?;
        }
        for node in [to, from] {
            node.command(&["CLUSTER", "SETSLOT", slot, "NODE", &to_id])?;
        }
        Ok(())
    }

    /// Makes a cluster of the nodes.
    fn join(&self) -> io::Result<()> {
        let (primaries, replicas) = self.nodes.split_at(SLOTS.len());
        for (epoch, (node, [first, last])) in (1..).zip(primaries.iter().zip(SLOTS)) {
            node.command(&["CLUSTER", "ADDSLOTSRANGE", first, last])?;
            node.command(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch.to_string()])?;
        }
        for (number, node) in self.nodes.iter().enumerate() {
            let port = node.address().port().to_string();
            // The reply has the form "ID HOST:PORT@CLUSTER-PORT myself,master …".
            let itself = node.command(&["CLUSTER", "NODES"])?;
            let cluster_port = itself.split(['@', ',', ' ']).nth(2).unwrap_or_default();
            // Introduce every pair of nodes directly, because gossip would take seconds.
            for other in &self.nodes[..number] {
                other.command(&["CLUSTER", "MEET", "127.0.0.1", &port, cluster_port])?;
            }
        }
        for (primary, replica) in primaries.iter().zip(replicas) {
            let id = primary.command(&["CLUSTER", "MYID"])?;
            until("the replica knows its primary", || {
                replica.command(&["CLUSTER", "REPLICATE", &id]).map(|answer| answer == "OK")
            })?;
        }
        let known = format!("cluster_known_nodes:{}", self.nodes.len());
        for node in &self.nodes {
            until("all nodes know each other", || {
                let info = node.command(&["CLUSTER", "INFO"])?;
                Ok(["cluster_state:ok", "cluster_slots_ok:16384", &known]
                    .iter()
                    .all(|line| info.contains(line)))
            })?;
        }
        for replica in replicas {
            until("the replica has the data", || {
                Ok(replica.command(&["INFO", "replication"])?.contains("master_link_status:up"))
            })?;
        }
        Ok(())
    }

    fn primaries(&self) -> io::Result<Vec<&Redis>> {
        let mut primaries = Vec::new();
        for node in &self.nodes {
            if is_primary(node)? {
                primaries.push(node);
            }
        }
        Ok(primaries)
    }
}

/// Reads a field of `INFO replication`.
fn field(node: &Redis, name: &str) -> io::Result<String> {
    let info = node.command(&["INFO", "replication"])?;
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.map(str::to_owned).ok_or_else(|| io::Error::other(format!("there is no {name} in {info}")))
}

fn is_primary(node: &Redis) -> io::Result<bool> {
    Ok(node.command(&["ROLE"])?.starts_with("master"))
}

impl Server for RedisCluster {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        let nodes: Vec<_> = self.nodes.iter().map(|node| node.address().to_string()).collect();
        format!("redis-cluster://{}", nodes.join(","))
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::DeleteRecord(key) => self.node_of(key)?.act(action),
            _ => self.primaries()?.into_iter().try_for_each(|node| node.act(action)),
        }
    }

    /// Moves keys away from the primary that has the most, and fails another primary over to its replica.
    fn move_locks(&self) -> io::Result<()> {
        let mut primaries = Vec::new();
        for primary in self.primaries()? {
            let keys = primary.command(&["KEYS", "*"])?;
            primaries.push((keys.lines().count(), primary, keys));
        }
        primaries.sort_by_key(|(count, ..)| *count);
        let [(_, fewest, _), (_, replaced, _), (_, most, keys)] = &*primaries else {
            return Err(io::Error::other("there are not three primaries"));
        };
        let mut slots = HashSet::new();
        for key in keys.lines().take(MOVED_AT_ONCE) {
            slots.insert(most.command(&["CLUSTER", "KEYSLOT", key])?);
        }
        for slot in slots {
            self.move_slot(&slot, most, fewest)?;
        }
        let port = replaced.address().port().to_string();
        let replica = self.nodes.iter().find(|node| field(node, "master_port").is_ok_and(|of| of == port));
        self.failover(replica.ok_or_else(|| io::Error::other("a primary has no replica"))?)
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        let answers = self.primaries()?.into_iter().map(|node| node.command(words));
        let mut answers = answers.collect::<io::Result<Vec<_>>>()?;
        answers.retain(|answer| !answer.is_empty());
        Ok(answers.join("\n"))
    }

    fn version(&self) -> Option<String> {
        self.nodes[0].version()
    }
}
