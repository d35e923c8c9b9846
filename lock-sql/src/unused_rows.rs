use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use tokio::time::timeout;

use crate::{Connector, Pool, PooledConnection};

/// The number of new rows after which a cleanup is due.
const INTERVAL: u32 = 100;

/// How many cleanups are skipped once no old rows are left. Even a cleanup that finds nothing costs the server as much
/// as several locks.
const SKIPPED: u32 = 9;

/// Triggers the deletion of old rows after this process has added many new ones.
#[derive(Debug, Default)]
pub struct UnusedRows {
    added: AtomicU32,
    to_skip: AtomicU32,
}

impl UnusedRows {
    /// The maximum number of rows that a cleanup deletes from each table. This is twice the number of rows added
    /// between cleanups, so that a table with a backlog shrinks again.
    pub const LIMIT: u32 = 2 * INTERVAL;

    /// Records how many rows a cleanup has deleted, which determines when the next one runs.
    #[doc(hidden)]
    pub fn deleted(&self, rows: u64) {
        self.to_skip.store(if rows < Self::LIMIT.into() { SKIPPED } else { 0 }, Relaxed);
    }

    /// Counts a new row, and calls `delete` in the background if a cleanup is due.
    pub fn row_added<C: Connector, F: Future<Output = ()> + Send>(
        &self,
        pool: &Arc<Pool<C>>,
        delete: impl FnOnce(PooledConnection<C>) -> F + Send + 'static,
    ) {
        if self.added.fetch_add(1, Relaxed) % INTERVAL != INTERVAL - 1 {
            return;
        }
        if self.to_skip.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok() {
            return;
        }
        let (runtime, pool) = (pool.runtime().clone(), pool.clone());
        runtime.spawn(async move {
            if let Ok(connection) = pool.checkout().await {
                // A timeout does no harm, because a later cleanup deletes the remaining rows.
                let _ = timeout(pool.connector().timeout(), delete(connection)).await;
            }
        });
    }
}
