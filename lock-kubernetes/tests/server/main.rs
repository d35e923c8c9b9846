//! Tests the backend on a real kube-apiserver. The tests share one server, and each test has its own namespace.
//!
//! Only `cargo xtask test --full` runs the tests in a module `full`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod clients;
mod connecting;
mod kubeconfig;
mod leases;
mod recovery;
mod support;
mod throttling;

mod full {
    mod many;
    mod scheduler;
}
