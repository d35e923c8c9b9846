//! Configures the driver's TLS. Without the feature `tls`, a stub returns an error instead.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod settings;

#[cfg(not(feature = "tls"))]
pub(crate) use self::absent::{TlsSettings, diagnose};
#[cfg(feature = "tls")]
pub(crate) use self::settings::{TlsSettings, diagnose};
