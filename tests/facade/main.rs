//! The crate `polylock` as its users get it.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(feature = "etcd")]
mod ambiguous_urls;
mod application;
mod blocking;
mod child;
mod dependencies;
mod durations;
mod election;
mod every_backend;
mod exit;
#[path = "../../lock-core/tests/support/generated/mod.rs"]
mod generated;
// The generated tables list every backend, so this module needs all of them.
#[cfg(all(feature = "etcd", feature = "kubernetes"))]
mod generated_docs;
mod holders;
mod lazy;
mod limits;
mod links;
mod locked;
#[cfg(feature = "metrics")]
mod metrics;
mod payments;
#[cfg(all(feature = "etcd", feature = "kubernetes"))]
mod promises;
mod registry;
mod scratch;
mod semaphore;
mod setters;
mod urls;
