use std::{os::fd::RawFd, pin::Pin, sync::Arc};

use polylock::backend::{BackgroundThread, Mutex};
use pyo3::{IntoPyObjectExt, prelude::*};
use tokio::{sync::oneshot, task::AbortHandle};

use crate::{
    errors::{Failure, Result},
    process_bound::ProcessBound,
    queue::Queue,
};

/// A result, which becomes a Python object on the thread that asks for it.
type Answer = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// An operation that runs on the background thread.
#[pyclass(frozen)]
pub(crate) struct Call(ProcessBound<Inner>);

struct Inner {
    state: Mutex<State>,
    thread: Arc<BackgroundThread>,
    is_cancellable: bool,
}

#[derive(Default)]
enum State {
    New(Pin<Box<dyn Future<Output = Answer> + Send>>),
    Started(AbortHandle, oneshot::Receiver<Answer>),
    #[default]
    Over,
}

/// The numbers of the calls that have ended, for one thread or event loop.
#[pyclass(frozen)]
pub(crate) struct Completions(ProcessBound<Arc<Queue<u64>>>);

/// Announces the end of a call when it is dropped, so also after a panic.
struct Completion(Arc<Queue<u64>>, u64);

impl Call {
    /// A call whose future is dropped if the caller gives up.
    pub(crate) fn new<T>(
        thread: &Arc<BackgroundThread>,
        future: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        Self::with(thread, future, true)
    }

    /// A call that goes on if the caller gives up.
    pub(crate) fn uninterrupted(
        thread: &Arc<BackgroundThread>,
        future: impl Future<Output = Result<()>> + Send + 'static,
    ) -> Self {
        Self::with(thread, future, false)
    }

    fn with<T>(
        thread: &Arc<BackgroundThread>,
        future: impl Future<Output = Result<T>> + Send + 'static,
        is_cancellable: bool,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let state = State::New(Box::pin(async move {
            let result = future.await;
            Box::new(move |py: Python<'_>| result?.into_py_any(py)) as Answer
        }));
        Self(ProcessBound::new(Inner { state: Mutex::new(state), thread: thread.clone(), is_cancellable }))
    }
}

#[pymethods]
impl Call {
    /// Starts the call. When it has ended, `number` is added to `completions`.
    fn start(&self, completions: &Completions, number: u64) -> PyResult<()> {
        let (inner, queue) = self.0.get().zip(completions.0.get()).ok_or_else(Failure::inherited)?;
        let State::New(future) = inner.take() else {
            return Err(Failure::bug("a call was started twice").into());
        };
        let (completion, (sender, answer)) = (Completion(queue.clone(), number), oneshot::channel());
        let task = inner.thread.runtime().spawn(async move {
            let _completion = completion;
            // If nobody takes the answer, the drop of a guard in it releases the lock.
            drop(sender.send(future.await));
        });
        *inner.state.lock() = State::Started(task.abort_handle(), answer);
        Ok(())
    }

    /// Returns or raises the result of a call that has ended.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let answer = match self.0.get().ok_or_else(Failure::inherited)?.take() {
            State::Started(_, mut answer) => answer.try_recv().ok(),
            State::New(_) | State::Over => None,
        };
        answer.ok_or_else(|| Failure::bug("a call has ended without a result"))?(py)
    }

    /// Gives up the call. Whatever it has got is released in the background.
    fn cancel(&self) {
        if let Some(inner) = self.0.get() {
            inner.cancel();
        }
    }
}

impl Inner {
    fn take(&self) -> State {
        std::mem::take(&mut self.state.lock())
    }

    fn cancel(&self) {
        match self.take() {
            State::Started(task, _) if self.is_cancellable => task.abort(),
            State::New(future) if !self.is_cancellable => drop(self.thread.runtime().spawn(future)),
            _ => {}
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[pymethods]
impl Completions {
    /// Also returns the descriptor of a socket, which becomes readable when there is something to take.
    #[staticmethod]
    fn open() -> PyResult<(Self, RawFd)> {
        let (queue, reader) = Queue::open()?;
        Ok((Self(ProcessBound::new(Arc::new(queue))), reader))
    }

    fn take(&self) -> PyResult<Vec<u64>> {
        Ok(self.0.get().ok_or_else(Failure::inherited)?.take())
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        self.0.push(self.1, usize::MAX);
    }
}
