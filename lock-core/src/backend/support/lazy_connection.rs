use super::shared_attempt::SharedAttempt;
use crate::{Result, backend::Mutex};

/// A connection that is opened by the first caller that needs it.
///
/// Concurrent callers share one attempt. If that attempt fails, the next caller starts another.
#[derive(Debug)]
pub struct LazyConnection<T>(Mutex<Option<SharedAttempt<T>>>);

impl<T: Clone + Send + Sync + 'static> LazyConnection<T> {
    /// Returns the connection. Calls `connect` unless an attempt has succeeded or is in flight.
    ///
    /// # Errors
    ///
    /// Returns an error if the connection attempt fails.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the attempt continues for the next caller.
    pub async fn get_or_connect(&self, connect: impl FnOnce() -> SharedAttempt<T> + Send) -> Result<T> {
        let attempt = {
            let mut attempt = self.0.lock();
            attempt.take_if(|attempt| attempt.has_failed());
            attempt.get_or_insert_with(connect).clone()
        };
        attempt.wait().await
    }

    /// Returns the connection if it is open.
    #[must_use]
    pub fn get(&self) -> Option<T> {
        self.0.lock().as_ref()?.outcome()?.ok()
    }
}

impl<T> Default for LazyConnection<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}
