use std::sync::Arc;

use crate::{Result, backend::BackgroundThread};

/// Two connections to a server: one for requests of the application's tasks, and one for requests on the
/// [`BackgroundThread`].
///
/// A connection makes no progress while the runtime that opened it is blocked. With two connections, renewals
/// wait neither for a blocked task nor behind a burst of acquires.
#[derive(Debug)]
pub struct Connections<C> {
    application: C,
    background: C,
    thread: Arc<BackgroundThread>,
}

impl<C> Connections<C> {
    /// Calls `open` once inside the current runtime and once inside the background thread's runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if `open` fails or the background thread cannot be started.
    pub fn open(mut open: impl FnMut() -> Result<C>) -> Result<Self> {
        let thread = BackgroundThread::shared()?;
        let application = open()?;
        let background = {
            let _inside = thread.runtime().enter();
            open()?
        };
        Ok(Self { application, background, thread })
    }

    /// Returns the connection that requests on the current thread should use.
    #[must_use]
    pub fn here(&self) -> &C {
        if self.thread.is_current() { &self.background } else { &self.application }
    }

    /// Returns both connections.
    pub fn both(&self) -> [&C; 2] {
        [&self.application, &self.background]
    }
}
