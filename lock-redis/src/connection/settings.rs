//! Reads a server's role and configuration, as far as the user's permissions allow.

use std::{collections::HashMap, time::Duration};

use futures_util::future::{join, join3, join4};
use lock_core::{Error, ErrorKind, Result, backend::Moment};
use redis::{Cmd, Value, cmd};

use super::{Connection, error, server_process::ServerProcess};

/// The answers to `HELLO` and `INFO`, and the settings on which guarantees depend.
pub(crate) struct Settings {
    hello: Hello,
    info: String,
    appendfsync: Option<String>,
    eviction_policy: Option<String>,
}

/// The string fields of the answer to `HELLO`, which needs no permission. Empty if the connection uses RESP2.
pub(crate) struct Hello(HashMap<String, String>);

impl Settings {
    /// Reads all settings in one round trip.
    pub(crate) async fn read(connection: &Connection) -> Result<Self> {
        let (hello, info, appendfsync, policy) = join4(
            Hello::read(connection),
            query(connection, &cmd("INFO")),
            appendfsync(connection),
            setting(connection, "maxmemory-policy"),
        )
        .await;
        let info: String = info?.as_ref().and_then(text).unwrap_or_default().into();
        // Hosted services hide the setting, but show it in `INFO`.
        let eviction_policy = policy?.or_else(|| field(&info, "maxmemory_policy").map(str::to_owned));
        Ok(Self { hello: hello?, info, appendfsync: appendfsync?, eviction_policy })
    }

    pub(crate) fn hello(&self) -> &Hello {
        &self.hello
    }

    /// Returns a field of the answer to `INFO`.
    pub(crate) fn info(&self, name: &str) -> Option<&str> {
        field(&self.info, name)
    }

    /// Returns a field of the answer to `INFO` that is a number.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.info(name)?.parse().ok()
    }

    /// Returns `true` if the user may read the settings for persistence.
    pub(crate) fn knows_persistence(&self) -> bool {
        self.appendfsync.is_some()
    }

    /// Returns `true` if acknowledged writes survive a restart of the server process.
    ///
    /// Redis normally writes to its append-only file before it answers. With `everysec`, however, it delays the write
    /// for up to two seconds while a sync is in progress.
    pub(crate) fn keeps_data(&self) -> bool {
        matches!(self.appendfsync.as_deref(), Some("always" | "no"))
    }

    /// Returns whether the server evicts keys when its memory is full, or `None` if that is unknown.
    pub(crate) fn evicts(&self) -> Option<bool> {
        self.eviction_policy.as_deref().map(|policy| policy != "noeviction")
    }
}

impl Hello {
    async fn read(connection: &Connection) -> Result<Self> {
        let answer =
            if connection.uses_resp3() { query(connection, cmd("HELLO").arg(3)).await? } else { None };
        let fields = if let Some(Value::Map(fields)) = answer { fields } else { Vec::new() };
        let texts = fields.iter().filter_map(|(name, value)| Some((text(name)?.into(), text(value)?.into())));
        Ok(Self(texts.collect()))
    }

    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.field("role") == Some("replica")
    }
}

/// Returns an error if the server is a replica. A writable replica would grant locks that its primary does not know
/// about.
pub(super) async fn check_role(connection: &Connection) -> Result<()> {
    if Hello::read(connection).await?.is_replica() { Err(replica(connection)) } else { Ok(()) }
}

pub(super) async fn read_process(connection: &Connection) -> Result<ServerProcess> {
    let now = Moment::now();
    let pauses = setting(connection, "no-appendfsync-on-rewrite");
    let (info, appendfsync, pauses) =
        join3(query(connection, cmd("INFO").arg("server")), appendfsync(connection), pauses).await;
    let info = info?;
    let info = info.as_ref().and_then(text).unwrap_or_default();
    let uptime: Option<u64> = field(info, "uptime_in_seconds").and_then(|seconds| seconds.parse().ok());
    let (Some(run_id), Some(uptime)) = (field(info, "run_id"), uptime) else {
        let server = connection.server();
        let text = format!("a Redis quorum needs the command INFO, which {server} does not allow");
        return Err(Error::new(ErrorKind::Denied, text));
    };
    // Subtract a second, because Redis computes its uptime from two rounded times and can overstate it by that much.
    let uptime = (Duration::from_secs(uptime.saturating_sub(1)), now);
    // Require a sync after every write, even during a rewrite. Otherwise, a power failure can lose the last writes.
    let keeps_data = appendfsync?.as_deref() == Some("always") && pauses?.as_deref() != Some("yes");
    Ok(ServerProcess { run_id: run_id.into(), uptime, keeps_data })
}

pub(crate) fn replica(connection: &Connection) -> Error {
    let text = format!("Redis at {} is a replica; connect to its primary", connection.server());
    Error::new(ErrorKind::Unavailable, text)
}

/// Returns the setting `appendfsync`, `off` if the append-only file is disabled, or `None` if that is unknown.
async fn appendfsync(connection: &Connection) -> Result<Option<String>> {
    let (has_file, when) = join(setting(connection, "appendonly"), setting(connection, "appendfsync")).await;
    match has_file?.as_deref() {
        Some("yes") => when,
        Some(_) => Ok(Some("off".into())),
        None => Ok(None),
    }
}

/// Returns a field of the answer to `INFO`.
fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

pub(crate) async fn setting(connection: &Connection, name: &str) -> Result<Option<String>> {
    let answer = query(connection, cmd("CONFIG").arg("GET").arg(name)).await?;
    let value = match answer {
        Some(Value::Map(pairs)) => pairs.into_iter().next().map(|(_, value)| value),
        Some(Value::Array(values)) => values.into_iter().nth(1),
        _ => None,
    };
    Ok(value.as_ref().and_then(text).map(str::to_owned))
}

/// Sends a command, and returns `None` if the user's permissions or a hosting service forbid it.
pub(crate) async fn query(connection: &Connection, command: &Cmd) -> Result<Option<Value>> {
    match connection.query(command, Moment::now()).await {
        Ok(answer) => Ok(Some(answer)),
        Err(refused) if matches!(error::code(&refused), "NOPERM" | "ERR") => Ok(None),
        Err(error) => Err(connection.error(&error)),
    }
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text),
        _ => None,
    }
}
