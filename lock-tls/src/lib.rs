#![doc = include_str!("../README.md")]

mod connector;
mod diagnosis;
pub mod files;
#[cfg(feature = "p521")]
mod p521;
pub mod pem;
mod problem;
mod reloading;
mod verifier;

/// Code that polylock's own crates share. It is not public API, and can change in any release.
#[doc(hidden)]
pub mod __private {
    pub use crate::reloading::Reloading;
}

pub use tokio_rustls::client::TlsStream;

pub use self::{connector::Connector, diagnosis::diagnose, problem::Problem};
