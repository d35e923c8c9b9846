// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod algorithm;
mod arguments;
mod backend;
mod batch;
mod connections;
mod endpoint;
mod error;
mod failover_risks;
mod guarantees;
mod holder;
mod inspection;
mod keys;
mod options;
mod primary;
mod records;
mod redirection;
mod scratch;
mod scripts;
mod server_info;
mod topologies;
mod unused_names;

use lock_core::backend::{Driver, Url, connecting};

use options::scheme::{Scheme, Topology};

pub use backend::RedisBackend;
pub use options::{Protocol, RedisOptions, SentinelOptions};
pub use scratch::scratch;
pub use topologies::quorum::{QuorumOptions, RedisQuorum};

/// Connects to `redis://`, `redis-sentinel://`, `redis-cluster://` and `redis-quorum://` URLs. With TLS, they begin
/// with `rediss`. The [crate's documentation](crate#urls) describes the options.
pub const DRIVER: Driver = Driver {
    name: "redis",
    schemes: &[
        "redis",
        "rediss",
        "redis-sentinel",
        "rediss-sentinel",
        "redis-cluster",
        "rediss-cluster",
        "redis-quorum",
        "rediss-quorum",
        "redis+sentinel",
        "rediss+sentinel",
        "valkey",
        "valkeys",
        "unix",
        "redis+unix",
        "valkey+unix",
        "redis+socket",
        "rediscache",
    ],
    example: "redis://127.0.0.1:6379",
    guarantees: guarantees::minimum,
    remedies: guarantees::REMEDIES,
    connect: |url| {
        if is_quorum(&url) {
            connecting(async { RedisQuorum::connect(QuorumOptions::from_url(url)?).await })
        } else {
            connecting(async {
                let options = RedisOptions::from_url(url)?;
                let login = options.login.clone();
                RedisBackend::connect(options).await.map_err(|error| login.redact(error))
            })
        }
    },
    key: |url, name| Ok(servers(url)?[0].prefix.keys(name).lock),
};

/// Returns the options of each server of a quorum, or a single entry for any other URL.
fn servers(url: &Url) -> lock_core::Result<Vec<RedisOptions>> {
    if is_quorum(url) {
        Ok(QuorumOptions::from_url(url.clone())?.servers)
    } else {
        Ok(vec![RedisOptions::from_url(url.clone())?])
    }
}

fn is_quorum(url: &Url) -> bool {
    Scheme::of(url).topology == Topology::Quorum
}
