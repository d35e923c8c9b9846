use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use lock_core::{ErrorKind, Result};

use crate::error::{Failure, Outcome};

/// By default, `--max-txn-ops` is 128, and the longest list of a transaction counts together with the longest list of a
/// transaction inside it.
const DEFAULT: usize = 126;

/// How many comparisons or operations a transaction may have. etcd does not report its limit, so refusals lower ours.
pub(crate) struct TxnLimit(AtomicUsize);

impl TxnLimit {
    pub(crate) fn new() -> Self {
        Self(AtomicUsize::new(DEFAULT))
    }

    pub(crate) fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    /// Turns the failure of a batch of this size into its answers. After a refusal there are none, so that each claim
    /// sends its own request.
    pub(crate) fn batch_failed<T>(&self, size: usize, failure: Failure) -> Result<Vec<T>> {
        if failure.outcome == Outcome::Unknown {
            return Err(failure.error);
        }
        // The server found the request invalid, which only its size can cause.
        if failure.error.kind() == ErrorKind::Internal {
            self.0.fetch_min(size / 2, Relaxed);
        }
        Ok(Vec::new())
    }
}
