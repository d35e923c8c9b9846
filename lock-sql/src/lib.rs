#![doc = include_str!("../README.md")]

mod access;
mod account;
mod addresses;
mod backend;
mod blocking_thread;
mod certificates;
mod dialect;
mod failure;
mod findings;
mod handshake;
mod keep_unused;
mod lease;
mod listener;
mod listener_tasks;
mod lock_batches;
mod locked_rows;
mod new_names;
mod options;
mod polling;
mod pool;
mod pools;
mod relay;
mod relay_socket;
mod renewal_batches;
mod request;
mod retry;
mod round_trips;
mod row_requests;
mod shares;
mod shutdown;
mod status;
mod subscriptions;
mod syntax;
mod target;
mod unused_rows;

pub use access::{Access, Source};
pub use backend::{OperatorRequests, RecordRequests, SqlBackend};
pub use blocking_thread::on_blocking_thread;
pub use dialect::{Class, Dialect, Settings, is_local, is_socket, server_name};
pub use failure::Failure;
pub use findings::{CHECK_PAUSES, clock_behind_tokens, few_connections};
pub use handshake::{Handshake, TlsStream};
pub use lease::{lease, lease_in_microseconds};
pub use listener_tasks::ListenerTasks;
pub use lock_batches::{LockBatches, LockRequests};
pub use options::SqlOptions;
pub use pool::{Connector, Pool, PooledConnection};
pub use pools::Pools;
pub use renewal_batches::{Renew, RenewalBatches};
pub use request::start;
pub use retry::{Retries, Retry};
pub use round_trips::{round_trip_done, with_round_trips};
pub use row_requests::RowRequests;
pub use shares::{if_shares_exist, is_shared, may_be_shared};
pub use shutdown::runtime_shut_down;
pub use status::{ClaimRow, lock_status};
pub use subscriptions::{Subscription, Subscriptions};
pub use syntax::{Effect, Syntax, authority};
pub use target::Target;
pub use unused_rows::UnusedRows;

/// What only polylock's own backends use. It is not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use crate::failure::unsupported_product;
    pub use crate::findings::RECENT_ROWS;
    pub use crate::keep_unused::KeepUnused;
    pub use crate::listener::{Listen, ListenerHandle};
    pub use crate::new_names::NewNames;
    pub use crate::pool::maintenance::KEEPALIVE_INTERVAL;
}
