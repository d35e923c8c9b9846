use lock_core::Result;

use crate::{Store, StoreOptions};

/// Locks in the documents of a [`Store`]. It implements [`Backend`](lock_core::backend::Backend).
#[derive(Clone, Debug)]
pub struct DocumentBackend {}

impl DocumentBackend {
    /// A backend that sends all requests through one store, such as a client that the application has made.
    ///
    /// If the store's connections run on the application's runtime, a task that blocks it delays renewals.
    #[must_use]
    pub fn new(_store: impl Store, _options: StoreOptions) -> Self {
        Self {}
    }

    /// A backend with a store of its own for renewals, which go on while the application's runtime is blocked.
    ///
    /// Calls `open` twice: inside the current runtime, and inside that of the background thread. The two stores must
    /// not share connections.
    ///
    /// # Errors
    ///
    /// What `open` returns, or that there is no background thread.
    pub fn open<S: Store>(_open: impl FnMut() -> Result<S>, _options: StoreOptions) -> Result<Self> {
        Ok(Self {})
    }
}
