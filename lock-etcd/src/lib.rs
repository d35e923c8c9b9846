// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod algorithm;
mod backend;
mod fence;
mod options;
mod scratch;

mod batch;
mod claims;
mod client;
mod connection;
mod connection_manager;
mod connector;
mod endpoints;
mod error;
mod guarantees;
mod keep_alive;
mod keys;
mod lease;
mod lease_pool;
mod notifications;
mod pending_clients;
mod pending_request;
mod queue;
mod queue_view;
mod read_budget;
mod renewal_batch;
mod requests;
mod restored_keys;
mod stored_claim;
mod txn_limit;
mod version;
mod watch_stream;
mod watched_queues;

use lock_core::backend::{Driver, connecting};

pub use backend::EtcdBackend;
pub use fence::Fence;
pub use options::EtcdOptions;
pub use scratch::scratch;

/// Connects to `etcd://` and `etcds://` URLs, and to endpoints that begin with `http://` or `https://`.
pub const DRIVER: Driver = Driver {
    name: "etcd",
    schemes: &["etcd", "etcds", "http", "https"],
    example: "etcd://127.0.0.1:2379",
    guarantees: guarantees::least,
    remedies: &[],
    connect: |url| {
        connecting(async {
            let options = EtcdOptions::from_url(url)?;
            let login = options.login.clone();
            EtcdBackend::connect(options).await.map_err(|error| login.redact(error))
        })
    },
    key: |url, name| Ok(EtcdOptions::from_url(url.clone())?.prefix.lock(name)),
};
