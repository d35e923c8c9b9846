// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod backend;
mod client;
mod clock;
mod drives;
mod error;
mod given_keys;
mod guarantees;
mod hazards;
mod http;
mod keys;
mod objects;
mod options;
mod pool;
mod probe;
mod scratch;
mod store;
mod syntax;
mod timeout;

use lock_core::backend::{Driver, connecting};

pub use backend::S3Backend;
/// The client library, in the version that [`S3Options::with_store`] takes.
pub use object_store;
pub use options::S3Options;
pub use scratch::scratch;

/// Connects to `s3://` URLs.
pub const DRIVER: Driver = Driver {
    name: "s3",
    schemes: &["s3"],
    example: "s3://bucket/locks",
    guarantees: || guarantees::store_options().guarantees(),
    remedies: guarantees::REMEDIES,
    connect: |url| connecting(async { S3Backend::connect(S3Options::from_url(url)?).await }),
    key: |url, name| Ok(S3Options::from_url(url.clone())?.keys.lock(name).into()),
};
