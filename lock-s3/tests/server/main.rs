//! What is special about S3, on a real MinIO. A stub gives the answers of other stores.

#![allow(clippy::unwrap_used, reason = "these are tests")]

mod answers;
mod ceph;
mod connecting;
mod full;
mod hazards;
mod list;
mod locks;
mod other_stores;
mod own_store;
mod permissions;
mod proxies;
mod recovery;
mod support;
mod throttling;
