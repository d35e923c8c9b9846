// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod backend;
mod connection;
mod connection_manager;
mod connector;
mod guarantees;
mod key;
mod options;
mod scratch;
mod server_info;
mod stored_claim;
#[cfg(test)]
mod tests;

use lock_core::backend::{Driver, connecting};

pub use backend::MemcachedBackend;
pub use options::MemcachedOptions;
pub use scratch::scratch;

/// Connects to `memcached://` URLs.
pub const DRIVER: Driver = Driver {
    name: "memcached",
    schemes: &["memcached"],
    example: "memcached://127.0.0.1",
    guarantees: guarantees::guarantees,
    remedies: guarantees::REMEDIES,
    connect: |url| connecting(async { MemcachedBackend::connect(MemcachedOptions::from_url(url)?).await }),
    key: |url, name| Ok(MemcachedOptions::from_url(url.clone())?.prefix.key(name)),
};
