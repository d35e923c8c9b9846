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

/// Triggers the deletion of old rows after this process has added many new ones.
#[derive(Debug, Default)]
pub struct UnusedRows {
    added: AtomicU32,
}

impl UnusedRows {
    /// How many rows to delete from each table. Twice as many as were added, so that a table that has grown for a while
    /// gets smaller again.
    pub const LIMIT: u32 = 2 * INTERVAL;

    /// Counts a new row. If it is time, calls `delete` in the background.
    pub fn row_added<C: Connector, F: Future<Output = ()> + Send>(
        &self,
        pool: &Arc<Pool<C>>,
        delete: impl FnOnce(PooledConnection<C>) -> F + Send + 'static,
    ) {
        if self.added.fetch_add(1, Relaxed) % INTERVAL != INTERVAL - 1 {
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
