use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::{runtime::Handle, task::JoinHandle};

use crate::{Error, ErrorKind, Result, backend::Mutex};

/// A task whose future is dropped together with this handle.
///
/// Aborting an ordinary task leaves the drop to its runtime. That can take arbitrarily long, because Tokio schedules the
/// aborted task on the current worker, which the caller may block next.
pub(super) struct OwnedTask<F: Future> {
    task: JoinHandle<F::Output>,
    future: Slot<F>,
    runtime: Handle,
}

/// The place where the future rests between two polls. The handle and the task each have a reference, and whichever is
/// dropped first drops the future.
struct Slot<F>(Arc<Mutex<Option<Pin<Box<F>>>>>);

impl<F: Future<Output: Send> + Send + 'static> OwnedTask<F> {
    pub(super) fn spawn(future: F, runtime: Handle) -> Self {
        let future = Slot(Arc::new(Mutex::new(Some(Box::pin(future)))));
        let slot = Slot(future.0.clone());
        Self { task: runtime.spawn(poll_fn(move |context| slot.poll(context))), future, runtime }
    }
}

impl<F: Future> Future for OwnedTask<F> {
    type Output = Result<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let gone = |_| Error::new(ErrorKind::NoRuntime, "the runtime on which the wait began has shut down");
        Pin::new(&mut self.task).poll(context).map_err(gone)
    }
}

impl<F: Future> Drop for OwnedTask<F> {
    fn drop(&mut self) {
        // If another thread is polling the future, that thread drops the aborted task right after the poll.
        self.task.abort();
        // A backend's destructors may need a runtime.
        let has_no_runtime = Handle::try_current().is_err_and(|error| error.is_missing_context());
        let _inside = has_no_runtime.then(|| self.runtime.enter());
        drop(self.future.take());
    }
}

impl<F> Slot<F> {
    fn take(&self) -> Option<Pin<Box<F>>> {
        self.0.lock().take()
    }
}

impl<F: Future> Slot<F> {
    /// Polls the future without holding the mutex, so that dropping the handle never blocks.
    fn poll(&self, context: &mut Context<'_>) -> Poll<F::Output> {
        let Some(mut future) = self.take() else { return Poll::Pending };
        let poll = future.as_mut().poll(context);
        if poll.is_pending() {
            *self.0.lock() = Some(future);
        }
        poll
    }
}

impl<F> Drop for Slot<F> {
    fn drop(&mut self) {
        drop(self.take());
    }
}
