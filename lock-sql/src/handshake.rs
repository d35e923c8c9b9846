use std::fmt;

use tokio::net::TcpStream;
#[cfg(not(unix))]
use tokio::net::TcpStream as UnixStream;
#[cfg(unix)]
use tokio::net::UnixStream;

/// An encrypted connection to a server.
pub type TlsStream = lock_tls::TlsStream<TcpStream>;

/// The input of [`Dialect::start_tls`](crate::Dialect::start_tls). Nothing has been sent on either connection yet.
pub struct Handshake<'a> {
    /// The connection from the driver.
    pub driver: &'a mut UnixStream,
    /// The connection to the server.
    pub server: TcpStream,
    /// The name of the server.
    pub host: &'a str,
    /// Performs the TLS handshake.
    pub connector: &'a lock_tls::Connector,
    /// The password with which the driver logs in.
    pub password: &'a str,
}

impl fmt::Debug for Handshake<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshake").field("host", &self.host).finish_non_exhaustive()
    }
}
