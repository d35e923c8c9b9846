use std::{future::pending, ops::Deref, sync::Arc};

use polylock::{
    Ended, Name,
    backend::Mutex,
    recipes::{Job, Leadership, Outcome},
};
use pyo3::prelude::*;

use crate::{
    arguments::{Argument, duration, text},
    call::Call,
    errors::{Failure, Result},
    locks::Session,
    process_bound::ProcessBound,
};

/// A held lock, job or leadership. In a child of `fork` it holds nothing.
#[pyclass(frozen)]
pub(crate) struct Guard {
    name: Name,
    #[pyo3(get)]
    token: u64,
    /// How often a job was started for its slot.
    #[pyo3(get)]
    attempt: u32,
    held: ProcessBound<Held>,
}

struct Held {
    /// `None` after the release. A call that publishes an address shares it.
    holder: Mutex<Option<Arc<Holder>>>,
    session: Arc<Session>,
}

pub(crate) enum Holder {
    Lock(polylock::Guard),
    Job(Job),
    Leader(Leadership),
}

impl Guard {
    pub(crate) fn new(holder: Holder, session: &Arc<Session>) -> Self {
        let (name, token) = (holder.name().clone(), holder.fencing_token().value());
        let attempt = if let Holder::Job(job) = &holder { job.attempts() } else { 0 };
        let held = Held { holder: Mutex::new(Some(Arc::new(holder))), session: session.clone() };
        Self { name, token, attempt, held: ProcessBound::new(held) }
    }

    fn holder(&self) -> Result<(Arc<Holder>, &Session)> {
        let held =
            self.held.get().ok_or_else(|| Failure::lost(&self.name, "the parent process acquired it"))?;
        let holder =
            held.holder.lock().clone().ok_or_else(|| Failure::lost(&self.name, "it was released"))?;
        Ok((holder, &held.session))
    }

    /// Returns `None` if there is nothing to release. A job that is not done has an `outcome`.
    fn end(&self, outcome: Option<Outcome>) -> Option<Call> {
        let held = self.held.get()?;
        let (holder, name) = (held.holder.lock().take()?, self.name.clone());
        Some(Call::uninterrupted(&held.session.thread, async move {
            let ended = match Arc::try_unwrap(holder) {
                Ok(holder) => holder.end(outcome).await?,
                // The other call drops it, which releases the lock.
                Err(shared) => {
                    let ended = shared.ended();
                    drop(shared);
                    ended.await
                }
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
        self.holder().is_ok_and(|(holder, _)| holder.is_held())
    }

    #[getter]
    fn remaining(&self) -> f64 {
        self.holder().map_or(0.0, |(holder, _)| holder.remaining().as_secs_f64())
    }

    fn check(&self) -> Result<()> {
        let (holder, session) = self.holder()?;
        if holder.is_held() {
            return Ok(());
        }
        // The future is ready, so this does not block.
        Err(not_held(&self.name, session.thread.runtime().block_on(holder.ended())))
    }

    /// The call raises when the lock is lost or released, and returns after `time`.
    fn sleep(&self, time: Argument<'_, '_>) -> PyResult<Call> {
        let (time, (holder, session)) = (duration("time", time)?, self.holder()?);
        let (ended, name) = (holder.ended(), self.name.clone());
        Ok(Call::new(&session.thread, async move {
            tokio::time::timeout(time, ended).await.map_or(Ok(()), |ended| Err(not_held(&name, ended)))
        }))
    }

    /// The call raises when the lock is lost, and never ends after a release.
    fn lost(&self) -> Result<Call> {
        let (holder, session) = self.holder()?;
        let (ended, name) = (holder.ended(), self.name.clone());
        Ok(Call::new(&session.thread, async move {
            let Ended::Lost(loss) = ended.await else { return pending::<Result<()>>().await };
            Err(Failure::lost(&name, loss))
        }))
    }

    fn proclaim(&self, address: Argument<'_, '_>) -> PyResult<Call> {
        let (address, (holder, session)) = (text("address", address)?, self.holder()?);
        Ok(Call::new(&session.thread, async move {
            let Holder::Leader(leadership) = &*holder else { return Err(Failure::bug("this is no leader")) };
            Ok(leadership.proclaim(&address).await?)
        }))
    }

    /// Releases the lock, and marks a job as done.
    fn release(&self) -> Option<Call> {
        self.end(None)
    }

    /// Releases the lock of a job whose work has raised an exception.
    fn fail(&self, is_interrupted: bool) -> Option<Call> {
        self.end(Some(if is_interrupted { Outcome::Interrupted } else { Outcome::Failed(None) }))
    }
}

impl Holder {
    async fn end(self, outcome: Option<Outcome>) -> polylock::Result<Ended> {
        match (self, outcome) {
            (Self::Lock(guard), _) => guard.release().await,
            (Self::Leader(leadership), _) => leadership.resign().await,
            (Self::Job(job), _) if !job.is_held() => job.fail(Outcome::Lost).await,
            (Self::Job(job), Some(outcome)) => job.fail(outcome).await,
            (Self::Job(job), None) => job.complete().await.map(|()| Ended::Released),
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
