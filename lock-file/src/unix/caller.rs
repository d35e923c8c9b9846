use std::sync::{Arc, Weak};

use lock_core::{Error, ErrorKind, Result};

/// Knows whether the caller of a request still waits for the answer.
#[derive(Debug)]
pub(crate) struct Caller(Weak<()>);

impl Caller {
    /// Creates a caller that counts as waiting until `waiting` is dropped.
    pub(crate) fn new(waiting: &Arc<()>) -> Self {
        Self(Arc::downgrade(waiting))
    }

    /// Returns an error if the caller has dropped the future.
    ///
    /// A request calls this before each write, while it holds the lock on the state file. Otherwise it could
    /// undo what a later request has written.
    pub(crate) fn check_is_waiting(&self) -> Result<()> {
        match self.0.strong_count() {
            0 => Err(Error::new(ErrorKind::Timeout, "the request was cancelled")),
            _ => Ok(()),
        }
    }
}
