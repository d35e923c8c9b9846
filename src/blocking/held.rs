use std::{future::Future, ops::Deref, sync::mpsc, time::Duration};

use super::Locks;

/// A value that holds locks and can release them, such as a guard or a job.
pub(super) trait Holder: Send + 'static {
    /// Returns how long the server keeps the locks at most.
    fn lease(&self) -> Duration;

    /// Releases the locks, and logs a loss. A failed release is retried in the background.
    fn end(self) -> impl Future<Output = ()> + Send;
}

/// Wraps a [`Holder`] so that dropping it blocks until its locks are released.
#[derive(Debug)]
pub(super) struct Held<T: Holder> {
    /// The wrapped value, which is `None` only inside `finish` and `drop`.
    holder: Option<T>,
    /// This field must be dropped after `holder`, because dropping the last `Locks` waits for the pending background
    /// releases.
    pub(super) locks: Locks,
}

impl<T: Holder> Held<T> {
    pub(super) fn new(holder: T, locks: &Locks) -> Self {
        Self { holder: Some(holder), locks: locks.clone() }
    }

    /// Passes the wrapped value to `last`, which becomes responsible for releasing its locks.
    pub(super) fn finish<R>(mut self, last: impl FnOnce(T, &Locks) -> R) -> R {
        last(self.holder.take().expect("only `finish` and `drop` take the holder"), &self.locks)
    }
}

impl<T: Holder> Deref for Held<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.holder.as_ref().expect("only `finish` and `drop` take the holder")
    }
}

impl<T: Holder> Drop for Held<T> {
    fn drop(&mut self) {
        let thread = &self.locks.thread;
        let Some(holder) = self.holder.take().filter(|_| !thread.is_current()) else { return };
        // `block_on` would panic if this value is dropped inside async code, so wait on a channel instead.
        let ((done, wait), lease) = (mpsc::channel(), holder.lease());
        thread.runtime().spawn(async move {
            holder.end().await;
            done.send(())
        });
        // The timeout prevents a hang if the background thread is not running, as happens after `fork`.
        let _ = wait.recv_timeout(lease);
    }
}
