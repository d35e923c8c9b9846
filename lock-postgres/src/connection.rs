use std::{
    ops::{Deref, DerefMut},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use sqlx::{PgConnection, Postgres, pool::PoolConnection};
use tokio::sync::OwnedSemaphorePermit;

/// A connection of ours, or one that the application lends.
#[derive(Debug)]
pub(crate) enum Connection {
    /// With the number of requests that could have been prepared statements, and the permit of a connection that
    /// stands in for an exhausted pool.
    Own(PgConnection, AtomicU64, Option<OwnedSemaphorePermit>),
    Lent(Lent),
}

impl Connection {
    pub(crate) fn own(connection: PgConnection) -> Self {
        Self::Own(connection, AtomicU64::new(0), None)
    }

    /// Counts a request on a connection of ours, and returns how many came before.
    pub(crate) fn count_request(&self) -> Option<u64> {
        let Self::Own(_, requests, _) = self else { return None };
        Some(requests.fetch_add(1, Relaxed))
    }
}

/// A connection from the application's pool. Dropping it closes the connection, unless its request has ended well:
/// the application must not find it inside a transaction.
#[derive(Debug)]
pub(crate) struct Lent {
    connection: PoolConnection<Postgres>,
    is_clean: bool,
}

impl Lent {
    pub(crate) fn new(connection: PoolConnection<Postgres>) -> Self {
        Self { connection, is_clean: false }
    }

    pub(crate) fn connection(&mut self) -> &mut PgConnection {
        &mut self.connection
    }

    pub(crate) fn put_back(mut self) {
        self.is_clean = true;
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if !self.is_clean {
            self.connection.close_on_drop();
        }
    }
}

impl Deref for Connection {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        match self {
            Self::Own(connection, ..) => connection,
            Self::Lent(lent) => &lent.connection,
        }
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut PgConnection {
        match self {
            Self::Own(connection, ..) => connection,
            Self::Lent(lent) => &mut lent.connection,
        }
    }
}
