//! Tests the backend on real servers. Each test starts its own server.
//!
//! Only `cargo xtask test --full` runs the tests in a module `full`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod batches;
mod compatibility;
mod cost;
mod faults;
mod fence;
mod fleet;
mod interop;
mod leases;
mod renewals;
mod restores;
mod rotation;
mod server_info;
mod support;
mod tls;
mod uncontended;

mod full {
    mod members;
    mod proxy;
}
