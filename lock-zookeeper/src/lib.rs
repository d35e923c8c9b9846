// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod algorithm;
mod backend;
mod options;
mod scratch;

mod connection;
mod connector;
mod diagnosis;
mod ensemble;
mod error;
mod four_letters;
mod guarantees;
mod keys;
mod queue;
mod queue_entry;
mod session;
mod session_monitor;
mod session_opener;
mod session_pool;
mod stored_claim;
mod tls;

use lock_core::backend::{Driver, connecting};

pub use backend::ZookeeperBackend;
pub use options::ZookeeperOptions;
pub use scratch::scratch;

/// Connects to `zookeeper://` and `zk://` URLs, and with the feature `tls` to `zookeepers://` URLs.
pub const DRIVER: Driver = Driver {
    name: "zookeeper",
    schemes: &["zookeeper", "zookeepers", "zk"],
    example: "zookeeper://zk1:2181,zk2:2181,zk3:2181/locks",
    guarantees: guarantees::least,
    remedies: &[],
    connect: |url| {
        connecting(async {
            let options = ZookeeperOptions::from_url(url)?;
            let login = options.login.clone();
            ZookeeperBackend::connect(options).await.map_err(|error| login.redact(error))
        })
    },
    key: |url, name| Ok(ZookeeperOptions::from_url(url.clone())?.root.directory(name)),
};
