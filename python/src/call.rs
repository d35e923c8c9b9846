use std::{pin::Pin, sync::Arc, time::Duration};

use polylock::backend::Mutex;
use pyo3::{IntoPyObjectExt, prelude::*};
use tokio::{
    task::AbortHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    completions::Completions,
    errors::{Failure, Result},
    process_bound::ProcessBound,
    runner::Runner,
};

/// A result, which becomes a Python object on the thread that asks for it.
type Answer = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// An operation that the [`Runner`] runs. Python starts it with either `wait` or `start`.
#[pyclass(frozen)]
pub(crate) struct Call(ProcessBound<Inner>);

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// The call's future is dropped if the caller stops waiting.
    Cancellable,
    /// A cancellable call that returns a guard. If an event loop does not collect the guard within this time, the lock
    /// is released, so that a stalled loop cannot keep it forever.
    Claim(Duration),
    /// The call runs to completion even if the caller stops waiting.
    Uninterrupted,
    /// A cancellable call that mostly sleeps. Its caller does not drive the runtime, which stays available to
    /// latency-sensitive calls.
    Idle,
}

struct Inner {
    state: Mutex<State>,
    ended: CancellationToken,
    runner: &'static Runner,
    kind: Kind,
}

#[derive(Default)]
enum State {
    New(Pin<Box<dyn Future<Output = Answer> + Send>>),
    Started(AbortHandle, Arc<Mutex<Option<Answer>>>),
    #[default]
    Over,
}

impl Call {
    pub(crate) fn new<T>(
        runner: &'static Runner,
        kind: Kind,
        future: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let state = Mutex::new(State::New(Box::pin(async move {
            let result = future.await;
            Box::new(move |py: Python<'_>| result?.into_py_any(py)) as Answer
        })));
        Self(ProcessBound::new(Inner { state, ended: CancellationToken::new(), runner, kind }))
    }

    fn inner(&self) -> Result<&Inner> {
        self.0.get().ok_or_else(Failure::inherited)
    }
}

#[pymethods]
impl Call {
    /// Starts the call if necessary, and waits for up to `milliseconds` with the GIL released. Returns whether the call
    /// has ended.
    ///
    /// An urgent caller skips the queue for the GIL, because daemon threads may never leave that queue during
    /// interpreter shutdown.
    fn wait(&self, py: Python<'_>, milliseconds: u64, is_urgent: bool) -> Result<bool> {
        let inner = self.inner()?;
        inner.start(None, || inner.ended.clone().drop_guard());
        let ended =
            async { timeout(Duration::from_millis(milliseconds), inner.ended.cancelled()).await.is_ok() };
        let (has_ended, _turn) = py.detach(|| {
            let has_ended = match inner.kind {
                Kind::Idle => inner.runner.handle().block_on(ended),
                _ => inner.runner.block_on(ended),
            };
            (has_ended, (!is_urgent).then(|| inner.runner.turn_for_gil()))
        });
        Ok(has_ended)
    }

    /// Starts the call. When it has ended, `number` is added to `completions`.
    fn start(&self, completions: &Completions, number: u64) -> Result<()> {
        let (inner, completion) = (self.inner()?, completions.expect(number)?);
        let expiry = if let Kind::Claim(ttl) = inner.kind { Some(ttl) } else { None };
        inner.start(expiry, || (completion, (inner.kind != Kind::Idle).then(|| inner.runner.unattended())));
        Ok(())
    }

    /// Returns or raises the result of a call that has ended.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let answer = match self.inner()?.take() {
            State::Started(task, answer) => {
                task.abort();
                answer.lock().take()
            }
            State::New(_) | State::Over => None,
        };
        answer.ok_or_else(|| Failure::bug("a call has ended without a result"))?(py)
    }

    /// Cancels the call. If it has already acquired a lock, that lock is released in the background.
    fn cancel(&self) {
        if let Some(inner) = self.0.get() {
            inner.cancel();
        }
    }
}

impl Inner {
    /// Starts the call unless it has already started.
    ///
    /// The value that `announcer` returns signals completion by being dropped, which also works after a panic.
    fn start<A: Send + 'static>(&self, expiry: Option<Duration>, announcer: impl FnOnce() -> A) {
        let mut state = self.state.lock();
        *state = match std::mem::take(&mut *state) {
            State::New(future) => {
                let (announcer, answer) = (announcer(), Arc::<Mutex<Option<Answer>>>::default());
                let place = answer.clone();
                let task = self.runner.handle().spawn(async move {
                    // If the answer contains a guard and is never collected, dropping it releases the lock.
                    let answer = future.await;
                    *place.lock() = Some(answer);
                    drop(announcer);
                    if let Some(expiry) = expiry {
                        sleep(expiry).await;
                        *place.lock() = Some(Box::new(|_| Err(Failure::not_taken().into())));
                    }
                });
                State::Started(task.abort_handle(), answer)
            }
            started => started,
        };
    }

    fn take(&self) -> State {
        std::mem::take(&mut self.state.lock())
    }

    fn cancel(&self) {
        match (self.take(), self.kind) {
            (State::New(future), Kind::Uninterrupted) => drop(self.runner.handle().spawn(future)),
            (State::Started(task, _), kind) if kind != Kind::Uninterrupted => task.abort(),
            _ => {}
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.cancel();
    }
}
