use std::{sync::Arc, time::Duration};

use polylock::recipes::{self, Schedule, Slot};
use pyo3::{exceptions::PyTypeError, prelude::*};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{
    call::{Call, Kind},
    errors::Result,
    guard::Guard,
    job::{Job, Rule},
    lock::{Lock, Request},
    process_bound::PerProcess,
    session::Session,
};

/// The pause before a retry if the server is unreachable or has refused the client.
const RETRY: Duration = Duration::from_secs(1);

/// Waits for the times at which this process must do a job.
#[pyclass(frozen)]
pub(crate) struct Ticker {
    job: Py<Job>,
    lock: Py<Lock>,
    schedule: Schedule,
    state: PerProcess<Arc<State>>,
}

struct State {
    /// The ticker, and the slot that it has returned last. `None` until there is a connection.
    ticking: Mutex<Option<(recipes::Ticker, Option<Slot>)>>,
    request: Request,
    schedule: Schedule,
    session: Arc<Session>,
}

#[pymethods]
impl Ticker {
    #[new]
    fn new(job: Py<Job>, lock: Py<Lock>) -> PyResult<Self> {
        let Rule::Times(schedule) = &job.get().rule else {
            return Err(PyTypeError::new_err(
                "a job with a `key` cannot be repeated; it needs `per` or `schedule`",
            ));
        };
        if !job.get().is_listed {
            return Err(PyTypeError::new_err("a job with `listed=False` cannot be repeated"));
        }
        Ok(Self { schedule: schedule.clone(), job, lock, state: PerProcess::new() })
    }

    /// Returns a call that resolves to `true` at the job's next scheduled time, or to `false` if the job is stopped.
    ///
    /// The call does not acquire the lock, because the waiting event loop may have stalled by then.
    fn next(&self) -> Result<Call> {
        let (state, stopped) = (self.state()?, self.job.get().stopped());
        Ok(state.session.clone().call(Kind::Idle, async move |_| {
            Ok(stopped.run_until_cancelled(state.next()).await.transpose()?.is_some())
        }))
    }

    /// Returns a call that resolves to a [`Guard`] if this process must run the slot from `next`, and otherwise to
    /// `None`.
    fn begin(&self) -> Result<Call> {
        let (state, stopped) = (self.state()?, self.job.get().stopped());
        let kind = Kind::Claim(state.request.ttl(&state.session));
        Ok(state.session.clone().call(kind, async move |session| {
            let job = state.begin(&stopped).await?;
            Ok(job.map(|job| Guard::of_job(job, &session)))
        }))
    }
}

impl Ticker {
    fn state(&self) -> Result<Arc<State>> {
        self.state.get_or_try_init(|| {
            let Lock { locks, request } = self.lock.get();
            let (request, schedule, session) =
                (request.clone(), self.schedule.clone(), locks.get().session()?);
            Ok(Arc::new(State { ticking: Mutex::default(), request, schedule, session }))
        })
    }
}

impl State {
    async fn next(&self) -> Result<()> {
        let lock = self.request.lazy_lock(&self.session)?;
        let mut ticking = self.ticking.lock().await;
        let (ticker, slot) = ticking
            .get_or_insert_with(|| (lock.ticker(&self.schedule).with_retry_after_refusal(RETRY), None));
        *slot = Some(ticker.next().await?);
        Ok(())
    }

    async fn begin(&self, stopped: &CancellationToken) -> Result<Option<recipes::Job>> {
        let mut ticking = self.ticking.lock().await;
        let Some((ticker, Some(slot))) = &mut *ticking else { return Ok(None) };
        Ok(ticker.start(slot, stopped).await?)
    }
}
