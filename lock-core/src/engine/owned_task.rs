use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use tokio::{
    runtime::{Handle, TryCurrentError},
    task::JoinHandle,
};

use crate::{Error, ErrorKind, Result, backend::Mutex};

/// A task whose future is dropped together with this handle.
///
/// Aborting an ordinary task leaves the drop to its runtime. That can take arbitrarily long, because Tokio schedules the
/// aborted task on the current worker, which the caller may block next.
pub(super) struct OwnedTask<T> {
    task: JoinHandle<T>,
    future: Slot<T>,
    runtime: Handle,
}

/// The place where the future rests between two polls. The handle and the task each have a reference, and whichever is
/// dropped first drops the future.
struct Slot<T>(Arc<Mutex<Option<BoxFuture<'static, T>>>>);

impl<T: Send + 'static> OwnedTask<T> {
    pub(super) fn spawn(future: impl Future<Output = T> + Send + 'static, runtime: Handle) -> Self {
        let future = Slot(Arc::new(Mutex::new(Some(Box::pin(future)))));
        let slot = Slot(future.0.clone());
        Self { task: runtime.spawn(poll_fn(move |context| slot.poll(context))), future, runtime }
    }
}

impl<T> Future for OwnedTask<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let gone = |_| Error::new(ErrorKind::NoRuntime, "the runtime on which the wait began has shut down");
        Pin::new(&mut self.task).poll(context).map_err(gone)
    }
}

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        // If another thread is polling the future, that thread drops the aborted task right after the poll.
        self.task.abort();
        let Some(future) = self.future.take() else { return };
        // A backend's destructors may need a runtime.
        let current = Handle::try_current();
        let _inside =
            current.as_ref().is_err_and(TryCurrentError::is_missing_context).then(|| self.runtime.enter());
        drop(future);
        // That drop has woken the next task in the local queue. Tokio keeps the task that was woken last for this
        // worker alone, so give that place to an empty task.
        if let Ok(current) = current {
            current.spawn(async {});
        }
    }
}

impl<T> Slot<T> {
    fn take(&self) -> Option<BoxFuture<'static, T>> {
        self.0.lock().take()
    }

    /// Polls the future without holding the mutex, so that dropping the handle never blocks.
    fn poll(&self, context: &mut Context<'_>) -> Poll<T> {
        let Some(mut future) = self.take() else { return Poll::Pending };
        let poll = future.as_mut().poll(context);
        if poll.is_pending() {
            *self.0.lock() = Some(future);
        }
        poll
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        drop(self.take());
    }
}
