use std::time::Duration;

use futures_util::future::join;
use lock_core::{
    Error, ErrorKind, Result,
    guarantees::{Fairness, Fault, Faults, Guarantees, Promise, Scope, Wakeup},
};
use redis::cmd;

use crate::{
    connection::{
        Connection,
        connector::Connector,
        settings::{Settings, query, replica},
    },
    options::endpoint::Endpoint,
    url::ONLY_DATABASE_0,
};

/// How long a key may still exist after it has expired: the server's clock counts whole milliseconds.
const EXPIRY_LAG: Duration = Duration::from_millis(10);

/// The minimum lifetime of token counters with which tokens survive a typical clock step, such as a time zone mistake.
const CLOCK_STEP: Duration = Duration::from_secs(24 * 60 * 60);

/// The advice for each missing guarantee. It includes permissions, because an unreadable setting counts as unsafe.
pub(crate) const REMEDIES: &[(Promise, &str)] = &[
    (
        Promise::Exclusion(Fault::ServerRestart),
        "set `appendonly yes` and `appendfsync always` with CONFIG SET, and allow the user `+config|get`; every write then \
         waits for the disk",
    ),
    (
        Promise::Exclusion(Fault::Failover),
        "no setting, but with `replicas=1` in the URL, fewer failovers lose locks; locks then fail while no replica answers",
    ),
    (
        Promise::Exclusion(Fault::Eviction),
        "set `maxmemory-policy noeviction`, and allow the user `+info`; a full server then refuses new data from \
         all its clients",
    ),
    (
        Promise::Fencing(Fault::ServerClockStep),
        "set `keep_unused` to a day or more in the URL of every client",
    ),
    (
        Promise::Push,
        "use Redis 6 or later, and allow the user `+subscribe`, `+publish` and the channels `&polylock:*`",
    ),
];

/// Returns the guarantees that every Redis server gives, whatever its configuration.
pub(crate) fn minimum() -> Guarantees {
    let mut guarantees = Guarantees::nothing("Redis", Scope::Network);
    guarantees.exclusion = Faults::of(&[Fault::HolderCrash, Fault::HolderPause, Fault::Partition]);
    // If the data is lost, the clock keeps tokens growing. If the clock is set back, the stored token does. A failover
    // can lose data and change the clock at once, so it is not listed.
    guarantees.fencing = Faults::of(&[
        Fault::HolderCrash,
        Fault::HolderPause,
        Fault::Partition,
        Fault::ServerRestart,
        Fault::ServerClockStep,
        Fault::Eviction,
        Fault::DataLoss,
    ]);
    guarantees.expiry_lag = EXPIRY_LAG;
    guarantees.fairness = Fairness::Fifo;
    guarantees.records = true;
    guarantees.inspection = true;
    guarantees.shares = true;
    guarantees
}

/// Returns the guarantees that two servers have in common.
pub(crate) fn common(one: Guarantees, other: Guarantees) -> Guarantees {
    let mut common = one;
    common.exclusion = one
        .exclusion
        .iter()
        .filter(|fault| other.exclusion.contains(*fault))
        .fold(Faults::NONE, Faults::with);
    if other.wakeup == Wakeup::Poll {
        (common.wakeup, common.record_wakeup) = (other.wakeup, other.record_wakeup);
    }
    common
}

/// Reads what this server guarantees, as far as the user may read its configuration. Takes one round trip.
///
/// # Errors
///
/// Returns `Unsupported` if the server is a sentinel, or is a cluster node although the options name no cluster.
/// Returns `Unavailable` if the server is a replica.
pub(crate) async fn read(connection: &Connection, connector: &Connector) -> Result<(Guarantees, Settings)> {
    let mut guarantees = minimum();
    let read = join(Settings::read(connection), can_notify(connection));
    let (settings, can_notify) =
        connector.within_timeout(connection.server(), "the server's settings", read).await?;
    let settings = settings?;
    check_topology(connection, &settings, connector)?;
    if settings.hello().is_replica() || settings.info("role") == Some("slave") {
        return Err(replica(connection));
    }
    if settings.keeps_data() {
        guarantees.exclusion = guarantees.exclusion.with(Fault::ServerRestart);
    }
    if settings.evicts() == Some(false) {
        guarantees.exclusion = guarantees.exclusion.with(Fault::Eviction);
    }
    if connector.options().counter_lifetime() < CLOCK_STEP {
        let others = guarantees.fencing.iter().filter(|fault| *fault != Fault::ServerClockStep);
        guarantees.fencing = others.fold(Faults::NONE, Faults::with);
    }
    if can_notify? {
        (guarantees.wakeup, guarantees.record_wakeup) = (Wakeup::Push, Wakeup::Push);
    }
    Ok((guarantees, settings))
}

/// Returns `true` if the connection uses RESP3, and the user may both subscribe and publish to its channel.
async fn can_notify(connection: &Connection) -> Result<bool> {
    let Some(channel) = connection.channel() else { return Ok(false) };
    let (published, may_subscribe) =
        join(query(connection, cmd("PUBLISH").arg(channel).arg("")), connection.may_subscribe(channel)).await;
    Ok(may_subscribe && published?.is_some())
}

/// Returns an error that suggests another URL if the server is a sentinel or an unexpected node of a cluster.
pub(crate) fn check_topology(
    connection: &Connection,
    settings: &Settings,
    connector: &Connector,
) -> Result<()> {
    let (server, scheme) = (connection.server(), connector.scheme());
    // Valkey has renamed the field `redis_mode` to `server_mode`.
    let mode = settings.info("redis_mode").or_else(|| settings.info("server_mode"));
    if mode == Some("sentinel") {
        let host = if let Endpoint::Tcp(address) = server { address.to_string() } else { "HOST:PORT".into() };
        let text = format!(
            "{server} is a Redis Sentinel; connect to {scheme}-sentinel://{host}/NAME with the name of the primary"
        );
        return Err(Error::new(ErrorKind::Unsupported, text));
    }
    let is_cluster = mode == Some("cluster") || settings.info("cluster_enabled") == Some("1");
    if is_cluster && !connector.is_cluster() {
        let url = connector.url_of(server, "-cluster");
        let advice =
            if connector.options().database == 0 { String::new() } else { format!(" ({ONLY_DATABASE_0})") };
        let text = format!("Redis at {server} is a node of a Redis Cluster; connect to {url}{advice}");
        return Err(Error::new(ErrorKind::Unsupported, text));
    }
    Ok(())
}
