//! What any release has stored opens in this version, and the last release can run beside it.
//!
//! Each backend has a module. Its tests open the [samples](sample) of each release. Those in `full` run the command of
//! the last release, which they expect at `$POLYLOCK_LAST_RELEASE`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod documents;
mod etcd;
mod file;
mod memcached;
mod mysql;
mod postgres;
mod redis;
mod zookeeper;

mod lock;
mod managed_jobs;
mod sample;
mod side_by_side;
mod version;
