use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use async_trait::async_trait;
use lock_core::{
    ErrorKind,
    backend::{Address, TlsMode},
};
use sqlx::{ConnectOptions, error::DatabaseError};

use crate::{Handshake, TlsStream};

/// The database-specific parts of logging in and handling errors.
#[async_trait]
pub trait Dialect: fmt::Debug + Send + Sync + 'static {
    /// The driver's options for a connection.
    type Options: ConnectOptions<Connection: Sized + 'static>;

    /// The name of the database product in error messages.
    const NAME: &'static str;

    /// Classifies a server error, which determines how polylock handles it.
    fn class(error: &dyn DatabaseError) -> Class;

    /// Returns the code of an error, its kind, and a hint that is empty or begins with `; `.
    fn describe(error: &dyn DatabaseError) -> (String, ErrorKind, &'static str);

    /// Returns `true` if a login has failed because of its password. Repeating such a login can block the account.
    fn rejects_password(_error: &dyn DatabaseError) -> bool {
        false
    }

    /// Applies the settings that are present, and leaves the other options unchanged.
    fn configure(options: Self::Options, settings: Settings<'_>) -> Self::Options;

    /// Sets the user.
    fn with_user(options: Self::Options, _user: &str) -> Self::Options {
        options
    }

    /// Makes the driver connect to this address, and use the host of the options only for TLS.
    fn with_address(options: Self::Options, _address: IpAddr) -> Self::Options {
        options
    }

    /// Returns `false` if a listener's `host` differs from the host in the options of the application's pool.
    fn has_host(_options: &Self::Options, _host: &str) -> bool {
        true
    }

    /// Returns the TLS mode of these options.
    fn mode(options: &Self::Options) -> TlsMode;

    /// Returns the address to give to the driver for a Unix socket in this folder, and the path that the driver will
    /// then open. A folder that begins with a zero byte is in Linux's abstract namespace.
    fn socket_in(folder: &str) -> (Address, String);

    /// Negotiates TLS with the server on behalf of a driver that sends plain text. Returns `None` if the server does
    /// not offer TLS.
    async fn start_tls(handshake: Handshake<'_>) -> io::Result<Option<TlsStream>>;
}

/// The kinds of server error that polylock handles differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Class {
    /// The server is shutting down, or has ended the session.
    Disconnect,
    /// The server has rolled back the transaction because it conflicted with another transaction. A retry is safe.
    Conflict,
    /// Another session or a statement timeout has cancelled the statement. The connection is still usable.
    Interruption,
    /// Another session has kept a row or table locked for too long.
    LockedRow,
    /// A schema, table or procedure does not exist.
    MissingObject,
    /// The user lacks a permission on a table.
    MissingRight,
    /// The target session of a `KILL` statement does not exist.
    UnknownSession,
    /// The server refuses a login without TLS.
    NeedsTls,
    /// The server refuses a login, and does not say whether it would accept it with TLS.
    MayNeedTls,
    /// The server refuses a login without a client certificate.
    NeedsCertificate,
    /// Any other error.
    Other,
    /// The server refuses a login with TLS, and may accept it without.
    RefusesTls,
}

/// The settings that [`Dialect::configure`] applies.
#[derive(Default)]
pub struct Settings<'a> {
    /// The server. A host that begins with a slash is a Unix socket.
    pub server: Option<&'a Address>,
    /// The password.
    pub password: Option<&'a str>,
    /// The TLS mode.
    pub mode: Option<TlsMode>,
    /// The certificates to trust besides those of the system, in PEM format.
    pub ca: Option<Vec<u8>>,
    /// The client's certificate and key, in PEM format.
    pub client: Option<(Vec<u8>, Vec<u8>)>,
}

impl fmt::Debug for Settings<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// Returns `true` if the host of this address is a path, or a name in Linux's abstract namespace.
#[must_use]
pub fn is_socket(server: &Address) -> bool {
    server.host.starts_with(['/', '\0'])
}

/// Returns `true` for `localhost`, 127.0.0.1, `::1` and Unix sockets.
///
/// This function resolves no names, because an attacker who controls DNS could otherwise weaken the default TLS mode.
#[must_use]
pub fn is_local(server: &Address) -> bool {
    let is_loopback = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    is_socket(server)
        || server.host.eq_ignore_ascii_case("localhost")
        || server.host.parse().is_ok_and(is_loopback)
}

/// Returns the name of this server for error messages.
#[must_use]
pub fn server_name<D: Dialect>(server: &Address) -> String {
    let place: &dyn fmt::Display = if is_socket(server) { &server.host } else { server };
    format!("{} at {place}", D::NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_usual_names_of_this_machine_are_local() {
        for host in ["localhost", "LocalHost", "127.0.0.1", "::1", "0:0:0:0:0:0:0:1", "/run/postgresql"] {
            assert!(is_local(&Address::new(host, 1)), "{host}");
        }
        for host in ["127.0.0.2", "localhost.example", "127.0.0.1.example", "db.localhost", "::2", "0.0.0.0"]
        {
            assert!(!is_local(&Address::new(host, 1)), "{host}");
        }
    }
}
