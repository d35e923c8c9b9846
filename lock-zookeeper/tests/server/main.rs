//! Tests the backend on real servers. Each test starts its own server.
//!
//! Only `cargo xtask test --full` runs the tests in a module `full`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod algorithm;
mod batches;
mod connections;
mod cost;
mod interop;
mod restores;
mod rotation;
mod server_info;
mod sessions;
mod state;
mod support;
#[cfg(feature = "tls")]
mod tls;

mod full {
    mod members;
}
