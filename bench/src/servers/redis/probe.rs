//! Connects to Redis, and describes the server for the report.

use async_trait::async_trait;
use redis::{aio::MultiplexedConnection, cmd};

use super::connection;
use crate::{
    failure::Result,
    probe::{Commands, Probe},
    results,
    target::Target,
};

/// A probe with a connection to every server that stores locks.
pub(crate) struct Redis {
    connections: Vec<MultiplexedConnection>,
    target: Target,
}

impl Redis {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        Ok(Self { connections: connection::dial_all(target).await?, target: target.clone() })
    }

    /// Returns a section of `INFO` from the first server.
    async fn info(&mut self, section: &str) -> Result<String> {
        Ok(cmd("INFO").arg(section).query_async(&mut self.connections[0]).await?)
    }

    /// Returns a setting, or a placeholder if this user may not read it.
    async fn setting(&mut self, name: &str) -> String {
        let told: redis::RedisResult<Vec<(String, String)>> =
            cmd("CONFIG").arg("GET").arg(name).query_async(&mut self.connections[0]).await;
        let value = told.ok().and_then(|pairs| pairs.into_iter().next());
        value.map_or_else(
            || format!("{name} not told"),
            |(name, value)| format!("{name} {value}").trim_end().to_owned(),
        )
    }
}

/// Derives the topology from one primary's `INFO replication` and the number of primaries.
fn topology(told: &str, primaries: usize) -> String {
    let replicas = told.lines().find_map(|line| line.strip_prefix("connected_slaves:")).map(str::trim);
    match (primaries, replicas) {
        (_, None) => "not told".into(),
        (1, Some("0")) => "one server".into(),
        (1, Some("1")) => "one primary, 1 replica".into(),
        (1, Some(replicas)) => format!("one primary, {replicas} replicas"),
        (_, Some("0")) => format!("{primaries} servers"),
        (_, Some(replicas)) => format!("{primaries} primaries with {replicas} replicas each"),
    }
}

#[async_trait]
impl Probe for Redis {
    async fn describe(&mut self) -> Result<results::Server> {
        let about = self.info("server").await?;
        let field = |name: &str| about.lines().find_map(|line| line.strip_prefix(name));
        // Prefer `valkey_version`, because Valkey's `redis_version` is the version of Redis that it was forked from.
        let valkey = field("valkey_version:").map(|version| format!("{version} (Valkey)"));
        let version = valkey.as_deref().or_else(|| field("redis_version:"));
        let append = self.setting("appendonly").await;
        let durability = if append.ends_with("yes") {
            format!("{append}, {}", self.setting("appendfsync").await)
        } else {
            append
        };
        Ok(results::Server {
            backend: self.target.kind(),
            url: self.target.shown(),
            version: version.unwrap_or("not told").into(),
            durability,
            topology: topology(&self.info("replication").await.unwrap_or_default(), self.connections.len()),
        })
    }

    /// Counts the commands that the servers have run, including the commands that scripts call.
    async fn commands(&mut self) -> Option<Commands> {
        let mut commands = Commands::default();
        for connection in &mut self.connections {
            let told: String = cmd("INFO").arg("commandstats").query_async(connection).await.ok()?;
            for line in told.lines() {
                let Some((kind, rest)) = line.strip_prefix("cmdstat_").and_then(|line| line.split_once(':'))
                else {
                    continue;
                };
                let calls: f64 = rest.strip_prefix("calls=")?.split(',').next()?.parse().ok()?;
                // Skip the benchmark's own queries.
                if kind != "info" {
                    commands.total += calls;
                    *commands.by_kind.entry(kind.to_lowercase()).or_default() += calls;
                }
            }
        }
        Some(commands)
    }
}
