use std::{
    future::pending,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use polylock::{
    Ended, Loss, Name,
    backend::Mutex,
    recipes::{Job, Leadership, Outcome},
};
use pyo3::prelude::*;
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use crate::{
    arguments::{Argument, duration, text},
    call::{Call, Kind},
    errors::{Failure, Result},
    process_bound::ProcessBound,
    session::Session,
};

/// A held lock, job or leadership. In a child of `fork` it holds nothing.
#[pyclass(frozen)]
pub(crate) struct Guard {
    name: Name,
    #[pyo3(get)]
    token: u64,
    /// The number of this attempt for a job's slot, or 0 if this is not a job.
    #[pyo3(get)]
    attempt: u32,
    /// `None` after the release.
    held: ProcessBound<Mutex<Option<Held>>>,
    /// This is kept outside `held`, so that a child of `fork` can read it.
    is_spent: AtomicBool,
}

#[derive(Clone)]
struct Held {
    /// Shared between reentrant guards, and with any `proclaim` call in flight.
    holder: Arc<Holder>,
    session: Arc<Session>,
    /// Whether this is a job, or a lock that a running job has taken.
    is_for_job: bool,
    _counted: TaskTrackerToken,
}

pub(crate) enum Holder {
    Lock(polylock::Guard),
    Job(Job),
    Leader(Leadership),
}

impl Guard {
    pub(crate) fn new(holder: Holder, session: &Arc<Session>, is_for_job: bool) -> Self {
        Self::of(Arc::new(holder), session, is_for_job)
    }

    pub(crate) fn of_job(job: Job, session: &Arc<Session>) -> Self {
        Self::new(Holder::Job(job), session, true)
    }

    /// Returns `true` if the lock was acquired in this session, and is still held.
    pub(crate) fn is_held_in(&self, session: &Arc<Session>) -> bool {
        self.get().is_ok_and(|held| held.is_held() && Arc::ptr_eq(&held.session, session))
    }

    /// Returns `true` if the lock was acquired in this session, and has not been released.
    pub(crate) fn is_open_in(&self, session: &Arc<Session>) -> bool {
        self.get().is_ok_and(|held| Arc::ptr_eq(&held.session, session))
    }

    fn of(holder: Arc<Holder>, session: &Arc<Session>, is_for_job: bool) -> Self {
        let (name, token) = (holder.name().clone(), holder.fencing_token().value());
        let attempt = if let Holder::Job(job) = &*holder { job.attempts() } else { 0 };
        let held = Held { holder, session: session.clone(), is_for_job, _counted: session.guards.token() };
        Self { name, token, attempt, is_spent: false.into(), held: ProcessBound::new(Mutex::new(Some(held))) }
    }

    fn get(&self) -> Result<Held> {
        let held =
            self.held.get().ok_or_else(|| Failure::lost(&self.name, "the parent process acquired it"))?;
        held.lock().clone().ok_or_else(|| Failure::lost(&self.name, "it was released"))
    }

    /// Returns a call that releases the lock, or `None` if there is nothing to release. For a job, `outcome` describes
    /// its failure, and `None` marks it as done.
    fn end(&self, outcome: Option<Outcome>) -> Option<Call> {
        let (held, name) = (self.held.get()?.lock().take()?, self.name.clone());
        self.is_spent.store(self.attempt == 0 || outcome.is_some() || !held.is_held(), Ordering::Relaxed);
        Some(Call::new(held.session.runner, Kind::Uninterrupted, async move {
            let Held { holder, session: _session, _counted, .. } = held;
            let (was_held, ended) = (holder.is_held(), holder.ended());
            let ended = match Arc::into_inner(holder) {
                Some(holder) => match holder.end(outcome).await {
                    Ok(()) => Ended::Released,
                    Err(error) => Ended::Lost(error.loss().ok_or(error)?),
                },
                // The claim is still shared, and its last user releases the lock.
                None if was_held => Ended::Released,
                None => ended.await,
            };
            if let Ended::Lost(loss) = ended { Err(Failure::lost(&name, loss)) } else { Ok(()) }
        }))
    }
}

#[pymethods]
impl Guard {
    #[getter]
    fn name(&self) -> &str {
        self.name.as_str()
    }

    #[getter]
    fn held(&self) -> bool {
        self.get().is_ok_and(|held| held.is_held())
    }

    /// Returns `true` until this process releases the guard, even if the lock has been lost.
    #[getter]
    fn is_open(&self) -> bool {
        self.held.get().is_some_and(|held| held.lock().is_some())
    }

    /// Returns `true` if the guard has been released, unless that has marked a job as done.
    #[getter]
    fn is_spent(&self) -> bool {
        self.is_spent.load(Ordering::Relaxed)
    }

    /// Returns `true` if a release would report a loss. Unlike `held`, this ignores a `close` that is still waiting.
    #[getter]
    fn is_lost(&self) -> bool {
        self.get().is_ok_and(|held| !held.holder.is_held())
    }

    #[getter]
    fn remaining(&self) -> f64 {
        self.get().ok().filter(Held::is_held).map_or(0.0, |held| held.holder.remaining().as_secs_f64())
    }

    fn check(&self) -> Result<()> {
        let held = self.get()?;
        if held.is_held() {
            return Ok(());
        }
        // The future is ready, so this does not block.
        Err(not_held(&self.name, held.session.runner.handle().block_on(held.ended())))
    }

    /// Returns another guard of the same claim. The lock is held until both are released.
    fn share(&self) -> Result<Self> {
        self.check()?;
        self.get().map(|held| Self::of(held.holder, &held.session, held.is_for_job))
    }

    /// Returns a call that sleeps for `time`, but raises as soon as the lock is lost or released.
    fn sleep(&self, time: Argument<'_, '_>) -> PyResult<Call> {
        let (time, held) = (duration("time", time)?, self.get()?);
        let (ended, name) = (held.ended(), self.name.clone());
        Ok(Call::new(held.session.runner, Kind::Idle, async move {
            tokio::time::timeout(time, ended).await.map_or(Ok(()), |ended| Err(not_held(&name, ended)))
        }))
    }

    /// Returns a call that raises when the lock is lost. If the lock is released instead, the call never ends.
    fn lost(&self) -> Result<Call> {
        let held = self.get()?;
        let (ended, name) = (held.ended(), self.name.clone());
        Ok(Call::new(held.session.runner, Kind::Idle, async move {
            let Ended::Lost(loss) = ended.await else { return pending::<Result<()>>().await };
            Err(Failure::lost(&name, loss))
        }))
    }

    fn proclaim(&self, address: Argument<'_, '_>) -> PyResult<Call> {
        let (address, held) = (text("address", address)?, self.get()?);
        Ok(Call::new(held.session.runner, Kind::Cancellable, async move {
            let Holder::Leader(leadership) = &*held.holder else {
                return Err(Failure::bug("this is no leader"));
            };
            Ok(leadership.proclaim(&address).await?)
        }))
    }

    /// Releases the lock, and marks a job as done.
    fn release(&self) -> Option<Call> {
        self.end(None)
    }

    /// Releases the lock after the work has raised an exception. A job is recorded as failed or interrupted.
    fn fail(&self, is_interrupted: bool) -> Option<Call> {
        self.end(Some(if is_interrupted { Outcome::Interrupted } else { Outcome::Failed(None) }))
    }
}

impl Held {
    /// Returns the token that tells the holder to stop when the session closes. Jobs get no token, so they can finish.
    fn closed(&self) -> Option<&CancellationToken> {
        (!self.is_for_job).then_some(&self.session.closed)
    }

    fn is_held(&self) -> bool {
        self.holder.is_held() && !self.closed().is_some_and(CancellationToken::is_cancelled)
    }

    fn ended(&self) -> impl Future<Output = Ended> + Send + 'static {
        let (ended, closed) = (self.holder.ended(), self.closed().cloned().unwrap_or_default());
        async move {
            tokio::select! {
                biased;
                ended = ended => ended,
                () = closed.cancelled() => Ended::Lost(Loss::Closed),
            }
        }
    }
}

impl Holder {
    async fn end(self, outcome: Option<Outcome>) -> polylock::Result<()> {
        match (self, outcome) {
            (Self::Lock(guard), _) => guard.release().await,
            (Self::Leader(leadership), _) => leadership.resign().await,
            (Self::Job(job), _) if !job.is_held() => job.fail(Outcome::Lost).await,
            (Self::Job(job), Some(outcome)) => job.fail(outcome).await,
            (Self::Job(job), None) => job.complete().await,
        }
    }
}

impl Deref for Holder {
    type Target = polylock::Guard;

    fn deref(&self) -> &polylock::Guard {
        match self {
            Self::Lock(guard) => guard,
            Self::Job(job) => job,
            Self::Leader(leadership) => leadership,
        }
    }
}

fn not_held(name: &Name, ended: Ended) -> Failure {
    match ended {
        Ended::Lost(loss) => Failure::lost(name, loss),
        _ => Failure::lost(name, "it was released"),
    }
}
