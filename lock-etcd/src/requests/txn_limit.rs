use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use lock_core::{ErrorKind, Result};

use crate::connection::error::{Failure, Outcome};

/// The limit that fits etcd's default `--max-txn-ops` of 128. A nested transaction counts towards the same limit, and
/// needs up to two comparisons.
const DEFAULT: usize = 126;

/// The maximum number of comparisons or operations in a transaction. etcd does not report its limit, so the client
/// lowers this estimate whenever a batch is too large.
pub(crate) struct TxnLimit(AtomicUsize);

impl TxnLimit {
    pub(crate) fn new() -> Self {
        Self(AtomicUsize::new(DEFAULT))
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Handles the failure of a batch of this size. If the batch had no effect, returns an empty list of answers, so
    /// that each claim sends its own request.
    pub(crate) fn batch_failed<T>(&self, size: usize, failure: Failure) -> Result<Vec<T>> {
        if failure.outcome == Outcome::Unknown {
            return Err(failure.error);
        }
        // The server rejected the batch as invalid, which can only mean that it was too large.
        if failure.error.kind() == ErrorKind::Internal {
            self.0.fetch_min(size / 2, Relaxed);
        }
        Ok(Vec::new())
    }
}
