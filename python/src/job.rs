use std::{sync::Arc, time::Duration};

use polylock::{
    ErrorKind,
    backend::Moment,
    recipes::{self, Once, Schedule, Slot},
};
use pyo3::{exceptions::PyTypeError, prelude::*};
use tokio::sync::Mutex;
use tracing::{error, warn};

use crate::{
    arguments::{Argument, count, duration, invalid, optional, text},
    call::Call,
    errors::{Failure, Result},
    guard::{Guard, Holder},
    lock::{Lock, Request},
    locks::Session,
    process_bound::ProcessBound,
};

/// The pause of a ticker after it could not connect.
const RETRY: Duration = Duration::from_secs(1);

/// A job that runs once for each time or key.
#[pyclass(frozen)]
pub(crate) struct Job {
    lock: Py<Lock>,
    rule: Rule,
}

enum Rule {
    Times(Schedule),
    Key(Slot),
}

/// Waits for the times at which this process must do a job.
#[pyclass(frozen)]
pub(crate) struct Ticker {
    lock: Py<Lock>,
    schedule: Schedule,
    /// `None` until there is a connection.
    ticker: ProcessBound<Arc<Mutex<Option<recipes::Ticker>>>>,
}

#[pymethods]
impl Job {
    #[new]
    fn new(
        lock: Py<Lock>,
        per: Argument<'_, '_>,
        schedule: Argument<'_, '_>,
        key: Argument<'_, '_>,
        time_zone: Argument<'_, '_>,
        attempts: Argument<'_, '_>,
    ) -> PyResult<Self> {
        let given = (
            optional("per", per, duration)?,
            optional("schedule", schedule, text)?,
            optional("key", key, text)?,
        );
        let rule = match given {
            (Some(period), None, None) => Rule::Times(Schedule::every(period).map_err(invalid("per"))?),
            (None, Some(cron), None) => Rule::Times(Schedule::cron(&cron).map_err(invalid("schedule"))?),
            (None, None, Some(key)) => Rule::Key(Slot::key(key).map_err(invalid("key"))?),
            _ => return Err(PyTypeError::new_err("a job needs exactly one of `per`, `schedule` and `key`")),
        };
        let rule = match (rule, optional("time_zone", time_zone, text)?) {
            (rule, None) => rule,
            (Rule::Times(times), Some(zone)) => {
                Rule::Times(times.in_time_zone(&zone).map_err(invalid("time_zone"))?)
            }
            (Rule::Key(_), Some(_)) => {
                return Err(PyTypeError::new_err("a job with a `key` has no `time_zone`"));
            }
        };
        let rule = match (rule, optional("attempts", attempts, |name, value| count(name, value, u32::MAX))?) {
            (rule, None) => rule,
            (Rule::Times(times), Some(most)) => Rule::Times(times.with_max_attempts(most)),
            (Rule::Key(slot), Some(most)) => Rule::Key(slot.with_max_attempts(most)),
        };
        Ok(Self { lock, rule })
    }

    /// The call returns a [`Guard`] if this process must do the job, and `None` if it is done.
    fn begin(&self) -> Result<Call> {
        let slot = match &self.rule {
            Rule::Times(schedule) => schedule.slot()?,
            Rule::Key(slot) => slot.clone(),
        };
        self.lock.get().call(async move |session, request| match once(&session, &request, &slot).await? {
            Once::Due(job) => Ok(Some(Guard::new(Holder::Job(job), &session))),
            Once::Done(_) => Ok(None),
            Once::TooManyAttempts(attempts) => Err(Failure::too_many_attempts(&request.name, attempts)),
            _ => Err(Failure::busy(&request.name)),
        })
    }

    fn ticker(&self, py: Python<'_>) -> PyResult<Ticker> {
        let Rule::Times(schedule) = &self.rule else {
            return Err(PyTypeError::new_err(
                "a job with a `key` cannot be repeated; it needs `per` or `schedule`",
            ));
        };
        let ticker = ProcessBound::new(Arc::default());
        Ok(Ticker { lock: self.lock.clone_ref(py), schedule: schedule.clone(), ticker })
    }
}

#[pymethods]
impl Ticker {
    /// The call returns the [`Guard`] of the next job that is due, and `None` when the locks are closed.
    fn next(&self) -> Result<Call> {
        let (ticker, schedule) =
            (self.ticker.get().ok_or_else(Failure::inherited)?.clone(), self.schedule.clone());
        self.lock.get().call(async move |session, request| {
            let next = async {
                let lock = connect(&session, &request).await?;
                next_due(&lock, ticker.lock().await.get_or_insert_with(|| lock.ticker(&schedule))).await
            };
            match session.until_closed(next).await {
                Ok(job) => Ok(Some(Guard::new(Holder::Job(job), &session))),
                Err(error) if error.kind() == ErrorKind::Closed => Ok(None),
                Err(error) => Err(error.into()),
            }
        })
    }
}

async fn once(session: &Session, request: &Request, slot: &Slot) -> Result<Once> {
    let since = Moment::now();
    let lock = request.lock(session).await?;
    if request.wait.is_none() {
        return Ok(lock.once(slot).await?);
    }
    match lock.completion(slot).await? {
        Some(completion) => Ok(Once::Done(completion)),
        None => Ok(lock.begin(request.acquire(&lock, since).await?, slot).await?),
    }
}

/// Waits for a server that does not answer.
async fn connect(session: &Session, request: &Request) -> polylock::Result<polylock::Lock> {
    loop {
        match request.lock(session).await {
            Err(error) if error.is_transient() => {
                warn!(name = %request.name, %error, "could not connect; trying again")
            }
            other => return other,
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Treats errors as [`polylock::Lock::repeat`] does, which cannot hand its job to another thread.
async fn next_due(lock: &polylock::Lock, ticker: &mut recipes::Ticker) -> polylock::Result<recipes::Job> {
    let name = lock.name();
    loop {
        match lock.once(&ticker.next().await?).await {
            Ok(Once::Due(job)) => return Ok(job),
            Ok(Once::TooLate) => warn!(%name, "the lock was not available before the following slot ended"),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::Closed => return Err(error),
            Err(error) => {
                error!(%name, %error, "could not start the job");
                if error.is_transient() || error.kind() == ErrorKind::Lost {
                    ticker.retry();
                }
            }
        }
    }
}
