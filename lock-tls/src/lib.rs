#![doc = include_str!("../README.md")]

mod connector;
mod diagnosis;
pub mod files;
#[cfg(feature = "p521")]
mod p521;
pub mod pem;
mod problem;
mod verifier;

pub use tokio_rustls::client::TlsStream;

pub use self::{connector::Connector, diagnosis::diagnose, problem::Problem};
