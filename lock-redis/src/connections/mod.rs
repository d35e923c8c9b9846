//! Connections to one server: how they are opened, kept and replaced.

pub(crate) mod connection;
pub(crate) mod connection_manager;
pub(crate) mod connector;
mod dialer;
mod handshake;
mod notifications;
pub(crate) mod request_ids;
mod responsiveness;
pub(crate) mod route;
mod sentinels;
pub(crate) mod server_process;
pub(crate) mod settings;
pub(crate) mod slot_map;
mod socket;
mod tls_probe;
