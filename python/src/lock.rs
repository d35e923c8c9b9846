use std::{sync::Arc, time::Duration};

use polylock::{Name, backend::Moment};
use pyo3::prelude::*;

use crate::{
    arguments::{self, Argument, count, duration, optional},
    call::Call,
    errors::{Failure, Result},
    guard::{Guard, Holder},
    locks::{Locks, Session},
};

const MAX_PERMITS: u32 = 65_536;

/// A lock, and how to acquire it. It belongs to no process.
#[pyclass(frozen)]
pub(crate) struct Lock {
    locks: Py<Locks>,
    request: Request,
}

/// What the background thread needs of a [`Lock`].
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) name: Name,
    ttl: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    part: Part,
}

#[derive(Clone, Copy)]
enum Part {
    All,
    Reader,
    Permits { take: u32, of: u32 },
}

#[pymethods]
impl Lock {
    #[new]
    fn new(
        locks: Py<Locks>,
        name: Argument<'_, '_>,
        ttl: Argument<'_, '_>,
        wait: Argument<'_, '_>,
    ) -> PyResult<Self> {
        let request = Request {
            name: arguments::name(name)?,
            ttl: optional("ttl", ttl, duration)?,
            wait: optional("wait", wait, duration)?,
            part: Part::All,
        };
        Ok(Self { locks, request })
    }

    #[getter]
    fn name(&self) -> &str {
        self.request.name.as_str()
    }

    fn reader(&self, py: Python<'_>) -> Self {
        self.with_part(py, Part::Reader)
    }

    fn semaphore(&self, permits: Argument<'_, '_>, take: Argument<'_, '_>) -> PyResult<Self> {
        let of = count("permits", permits, MAX_PERMITS)?;
        Ok(self.with_part(permits.py(), Part::Permits { take: count("take", take, of)?, of }))
    }

    /// The call returns a [`Guard`].
    fn acquire(&self) -> Result<Call> {
        self.call(async |session, request| {
            let since = Moment::now();
            let guard = request.acquire(&request.lock(&session).await?, since).await?;
            Ok(Guard::new(Holder::Lock(guard), &session))
        })
    }
}

impl Lock {
    /// Makes a call in the session of this process.
    pub(crate) fn call<T, F>(&self, call: impl FnOnce(Arc<Session>, Request) -> F) -> Result<Call>
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let session = self.locks.get().session()?;
        Ok(Call::new(&session.thread, call(session.clone(), self.request.clone())))
    }

    fn with_part(&self, py: Python<'_>, part: Part) -> Self {
        Self { locks: self.locks.clone_ref(py), request: Request { part, ..self.request.clone() } }
    }
}

impl Request {
    /// Connects if necessary.
    pub(crate) async fn lock(&self, session: &Session) -> polylock::Result<polylock::Lock> {
        let locks = session.locks().await?;
        let lock = match self.part {
            Part::All => locks.lock(&self.name)?,
            Part::Reader => locks.lock(&self.name)?.shared(),
            Part::Permits { take, of } => locks.semaphore(&self.name, of)?.permits(take)?,
        };
        match self.ttl {
            Some(ttl) => lock.with_ttl(ttl),
            None => Ok(lock),
        }
    }

    /// The time to wait counts from `since`.
    pub(crate) async fn acquire(&self, lock: &polylock::Lock, since: Moment) -> Result<polylock::Guard> {
        let guard = match self.wait.map(|wait| (since + wait).saturating_since(Moment::now())) {
            None => Some(lock.acquire().await?),
            Some(Duration::ZERO) => lock.try_acquire().await?,
            Some(time_left) => lock.acquire_within(time_left).await?,
        };
        guard.ok_or_else(|| Failure::busy(&self.name))
    }
}
