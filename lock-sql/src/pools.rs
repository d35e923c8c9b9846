use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use lock_core::{Result, backend::Connections};

use crate::{Connector, Pool, locked_rows::LockedRows, pool::Shared, runtime_shut_down, start};

/// The two pools of a backend: one on the application's runtime, and one on the background thread.
///
/// The second pool keeps renewals independent of all other requests. A client that holds no lock has nothing to renew,
/// so it suspends the first pool, and sends its requests on the connection that it keeps for future renewals.
#[derive(Debug)]
pub struct Pools<C: Connector> {
    pools: Connections<Arc<Pool<C>>>,
    locked_rows: LockedRows,
}

impl<C: Connector> Pools<C> {
    /// Creates both pools without opening a connection.
    ///
    /// # Errors
    ///
    /// Fails if the background thread cannot be started.
    pub fn open(application: Arc<C>, background: &Arc<C>, max_connections: u32) -> Result<Self> {
        let mut first = Some(application);
        let shared = Shared::default();
        let open = || {
            let connector = first.take().unwrap_or_else(|| background.clone());
            Ok(Pool::sharing(shared.clone(), connector, max_connections))
        };
        Ok(Self { pools: Connections::open(open)?, locked_rows: LockedRows::default() })
    }

    /// Returns the pool for a request that starts on the current thread.
    #[must_use]
    pub fn here(&self) -> &Arc<Pool<C>> {
        let pool = self.of_this_thread();
        if pool.is_suspended() { self.background() } else { pool }
    }

    /// Like [`here`](Self::here), but returns the application's pool even while that pool is suspended.
    pub(crate) fn of_this_thread(&self) -> &Arc<Pool<C>> {
        let pool = self.pools.here();
        if pool.is_shut_down() { self.background() } else { pool }
    }

    /// Returns the pool that belongs to the application's runtime, even while it is suspended.
    #[must_use]
    pub fn application(&self) -> &Arc<Pool<C>> {
        self.pools.both()[0]
    }

    /// Returns the pool that belongs to the background thread.
    #[must_use]
    pub fn background(&self) -> &Arc<Pool<C>> {
        self.pools.both()[1]
    }

    pub(crate) fn locked_rows(&self) -> &LockedRows {
        &self.locked_rows
    }

    /// Checks that the server is reachable, and opens a connection for renewals. This happens before an acquire,
    /// because waiting clients could later use up the server's connection limit.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Pool::ready`].
    pub async fn ready(&self) -> Result<()> {
        tokio::try_join!(self.here().ready(), self.background().ready()).map(drop)
    }

    /// Starts a request that can be dropped at any time, because it leaves nothing to clean up.
    ///
    /// # Errors
    ///
    /// Returns the request's error, or `NoRuntime` if its runtime has shut down.
    pub async fn ask<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let request = |sent: Arc<AtomicBool>| {
            // While the application's pool is suspended, this request uses the connection for renewals. Mark the
            // request as sent, so that after a cancellation it gets time to finish, and the connection survives.
            sent.store(self.application().is_suspended(), Relaxed);
            request
        };
        start(self.here(), Duration::MAX, request).await.map_err(runtime_shut_down)?
    }

    /// Closes all connections gracefully.
    pub async fn close(&self) {
        let [application, background] = self.pools.both();
        tokio::join!(application.close(), background.close());
    }
}
