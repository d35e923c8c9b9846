use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use polylock::{
    Error, ErrorKind, Options,
    backend::{self, BackgroundThread, Driver, Mutex, SharedAttempt, Url},
};
use pyo3::prelude::*;
use tokio_util::sync::CancellationToken;

use crate::{
    arguments::{Argument, duration, invalid, optional, text},
    call::Call,
    errors::Result,
    process_bound::ProcessBound,
};

/// What is closed at the exit. Only locked with the GIL, so never during a fork.
static SESSIONS: Mutex<Vec<ProcessBound<Weak<Session>>>> = Mutex::new(Vec::new());

/// A server and its options. Each process that uses it has a [`Session`] of its own.
#[pyclass(frozen)]
pub(crate) struct Locks {
    driver: &'static Driver,
    url: Url,
    options: Options,
    #[pyo3(get)]
    masked_url: String,
    /// Only locked with the GIL, so never during a fork.
    session: Mutex<Option<ProcessBound<Arc<Session>>>>,
}

/// The connection of one process. It is opened by the first call that needs it.
pub(crate) struct Session {
    driver: &'static Driver,
    url: Url,
    options: Options,
    connection: Mutex<Option<SharedAttempt<polylock::Locks>>>,
    closed: CancellationToken,
    pub(crate) thread: Arc<BackgroundThread>,
}

#[pymethods]
impl Locks {
    #[new]
    fn new(
        url: Argument<'_, '_>,
        ttl: Argument<'_, '_>,
        grace: Argument<'_, '_>,
        max_hold: Argument<'_, '_>,
        label: Argument<'_, '_>,
    ) -> PyResult<Self> {
        let mut options = Options::default();
        options.ttl = optional("ttl", ttl, duration)?.unwrap_or(options.ttl);
        options.grace = optional("grace", grace, duration)?;
        options.max_hold = optional("max_hold", max_hold, duration)?;
        options.label = optional("label", label, text)?.map(Arc::from);
        let url = text("url", url)?;
        let driver = backend::driver_for(&url).map_err(invalid("url"))?;
        let mut url = Url::parse(&url).map_err(invalid("url"))?;
        let options = url.take_core_options(options).map_err(invalid("url"))?;
        Ok(Self { driver, masked_url: url.masked().to_string(), url, options, session: Mutex::default() })
    }

    /// Closes the locks of this process. The call returns the names whose release was not confirmed.
    fn close(&self, wait: Argument<'_, '_>) -> PyResult<Call> {
        let wait = duration("wait", wait)?;
        Ok(self.session()?.close(wait))
    }

    /// Closes all locks that this process has used, as `close` does.
    #[staticmethod]
    fn close_all() -> Vec<Call> {
        let sessions: Vec<_> =
            SESSIONS.lock().iter().filter_map(|session| session.get()?.upgrade()).collect();
        sessions.iter().map(|session| session.close(Duration::ZERO)).collect()
    }
}

impl Locks {
    pub(crate) fn session(&self) -> Result<Arc<Session>> {
        let mut session = self.session.lock();
        if let Some(own) = session.as_ref().and_then(ProcessBound::get) {
            return Ok(own.clone());
        }
        let new = Arc::new(Session {
            driver: self.driver,
            url: self.url.clone(),
            options: self.options.clone(),
            connection: Mutex::default(),
            closed: CancellationToken::new(),
            thread: BackgroundThread::shared()?,
        });
        *session = Some(ProcessBound::new(new.clone()));
        let mut all = SESSIONS.lock();
        all.retain(|other| other.get().is_some_and(|other| other.strong_count() > 0));
        all.push(ProcessBound::new(Arc::downgrade(&new)));
        Ok(new)
    }
}

impl Session {
    /// Connects, unless that is done or under way. After a failure, the next call tries again.
    pub(crate) async fn locks(&self) -> polylock::Result<polylock::Locks> {
        self.until_closed(async {
            let attempt = {
                let mut connection = self.connection.lock();
                connection.take_if(|attempt| matches!(attempt.outcome(), Some(Err(_))));
                connection.get_or_insert_with(|| self.connect()).clone()
            };
            attempt.wait().await
        })
        .await
    }

    /// Runs a future that would not notice by itself that the locks are closed.
    pub(crate) async fn until_closed<T>(
        &self,
        future: impl Future<Output = polylock::Result<T>> + Send,
    ) -> polylock::Result<T> {
        let result = self.closed.run_until_cancelled(future).await;
        result.unwrap_or_else(|| Err(Error::new(ErrorKind::Closed, "the locks were closed")))
    }

    fn connect(&self) -> SharedAttempt<polylock::Locks> {
        let (connect, url, options) = (self.driver.connect, self.url.clone(), self.options.clone());
        let attempt = async move { polylock::Locks::with_options(connect(url).await?, options) };
        SharedAttempt::start(self.thread.runtime(), attempt)
    }

    fn close(self: &Arc<Self>, wait: Duration) -> Call {
        let session = self.clone();
        Call::new(&self.thread, async move {
            session.closed.cancel();
            // It stays, so that a second call waits for the releases, too.
            let connection = session.connection.lock().as_ref().and_then(SharedAttempt::outcome);
            let Some(Ok(locks)) = connection else { return Ok(Vec::new()) };
            Ok(locks.close(wait).await.iter().map(|name| name.as_str().to_owned()).collect())
        })
    }
}
