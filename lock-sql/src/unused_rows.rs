use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use tokio::time::timeout;

use crate::{Connector, Pool, PooledConnection};

/// After how many new rows old ones are deleted.
const INTERVAL: u32 = 100;

/// How many cleanups are skipped after one that has deleted all old rows. Even a cleanup that finds nothing costs the
/// server as much as several locks.
const SKIPPED: u32 = 9;

/// Triggers the deletion of old rows after this process has added many new ones.
#[derive(Debug, Default)]
pub struct UnusedRows {
    added: AtomicU32,
    to_skip: AtomicU32,
}

impl UnusedRows {
    /// How many rows to delete from each table. Twice as many as were added, so that a table that has grown for a while
    /// gets smaller again.
    pub const LIMIT: u32 = 2 * INTERVAL;

    /// Records how many rows a cleanup has deleted, which determines when the next one runs.
    #[doc(hidden)]
    pub fn deleted(&self, rows: u64) {
        self.to_skip.store(if rows < Self::LIMIT.into() { SKIPPED } else { 0 }, Relaxed);
    }

    /// Counts a new row. If it is time, calls `delete` in the background.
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
                // Whatever is not deleted now is deleted another time.
                let _ = timeout(pool.connector().timeout(), delete(connection)).await;
            }
        });
    }
}
