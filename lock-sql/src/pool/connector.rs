use std::{fmt, ops::DerefMut, time::Duration};

use async_trait::async_trait;
use lock_core::Result;

/// Opens the connections of a [`Pool`](super::Pool).
#[async_trait]
pub trait Connector: fmt::Debug + Send + Sync + 'static {
    /// The connection type that the pool stores. It dereferences to the driver's connection.
    type Connection: DerefMut<Target: Sized> + fmt::Debug + Send + 'static;

    /// Returns how long opening or testing a connection may take.
    fn timeout(&self) -> Duration;

    /// Opens a connection.
    ///
    /// # Errors
    ///
    /// Fails if the server cannot be reached, or refuses the login.
    async fn connect(&self) -> Result<Self::Connection>;

    /// Returns `true` if the server answers on this connection.
    async fn test(&self, connection: &mut Self::Connection) -> bool;

    /// Closes a connection gracefully, so that the server does not log it as aborted.
    async fn close(&self, _connection: Self::Connection) {}

    /// Returns `true` if the pool may exceed its limit by one connection while all others are busy.
    fn allows_spare(&self) -> bool {
        true
    }

    /// Returns `true` if the server ends idle sessions, so that even an idle client must send keepalives.
    fn has_idle_timeout(&self) -> bool {
        false
    }

    /// Returns `true` if the server has rejected the current password. The pool then opens only the connections that
    /// it cannot do without, because repeated failures can block the account.
    async fn is_refused(&self) -> bool {
        false
    }

    /// Decides whether to reuse a connection after a successful request, and returns it if so.
    fn keep(&self, connection: Self::Connection) -> Option<Self::Connection> {
        Some(connection)
    }
}
