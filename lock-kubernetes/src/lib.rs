// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod access;
mod api;
mod backend;
mod client;
mod guarantees;
mod lease;
mod options;
mod page;
mod prefix;
mod scratch;
mod server_info;
mod store;
mod watch;

use lock_core::backend::{Driver, connecting};

pub use backend::KubernetesBackend;
/// The version of `kube` whose `Client` and `Config` the options take.
pub use kube;
pub use options::KubernetesOptions;
pub use scratch::scratch;

/// Connects to `kubernetes:` URLs.
pub const DRIVER: Driver = Driver {
    name: "kubernetes",
    schemes: &["kubernetes"],
    example: "kubernetes:",
    guarantees: || guarantees::store_options().guarantees(),
    remedies: &[],
    connect: |url| connecting(async { KubernetesBackend::connect(KubernetesOptions::from_url(url)?).await }),
    key: |url, name| Ok(KubernetesOptions::from_url(url.clone())?.prefix.lease(name)),
};
