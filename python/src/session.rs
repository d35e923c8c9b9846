use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use polylock::{
    Error, ErrorKind, Name, Options,
    backend::{Backend, Driver, Mutex, Url, memory::Memory},
};
use pyo3::prelude::*;
use tokio::time::{sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::warn;

use crate::{
    call::{Call, Kind},
    errors::Result,
    logs,
    process_bound::ProcessBound,
    runner::Runner,
};

/// How long the exit waits for the releases of connections that were dropped.
const LAST_RELEASES: Duration = Duration::from_secs(2);

/// How often `close` counts the open guards if it cannot wait for all of them.
const RECOUNT: Duration = Duration::from_millis(10);

/// All sessions. This mutex is only locked while the GIL is held, so it is never locked during a fork.
static SESSIONS: Mutex<Vec<ProcessBound<Weak<Session>>>> = Mutex::new(Vec::new());

/// The connection of one process. It is opened by the first call that needs it.
pub(crate) struct Session {
    pub(crate) server: Server,
    pub(crate) options: Options,
    observer: Option<u64>,
    /// The number of the [test](crate::testing) that this session belongs to.
    pub(crate) test: Option<u64>,
    /// The engine's client. It starts threads, so the first call that needs it creates it.
    locks: Mutex<Option<polylock::Locks>>,
    pub(crate) closed: CancellationToken,
    /// Counts the open guards, so that `close` can wait for them.
    pub(crate) guards: TaskTracker,
    pub(crate) runner: &'static Runner,
}

#[derive(Clone)]
pub(crate) enum Server {
    Remote(&'static Driver, Url),
    /// A store and its name. The driver's list of stores is not used, because a child of `fork` would inherit it.
    Memory(Memory, String),
}

impl Server {
    /// Returns the in-memory store that other sessions use for this name and test, or creates a new store.
    pub(crate) fn memory(name: &str, test: Option<u64>) -> Self {
        let is_same = |other: &Arc<Session>| {
            other.test == test
                && matches!(&other.server, Self::Memory(_, its) if its == name && !name.is_empty())
        };
        let same = Session::all().into_iter().find(is_same);
        same.map_or_else(|| Self::Memory(Memory::new(), name.into()), |same| same.server.clone())
    }
}

impl Session {
    pub(crate) fn new(
        server: Server,
        options: Options,
        observer: Option<u64>,
        test: Option<u64>,
    ) -> Result<Arc<Self>> {
        let session = Arc::new(Self {
            server,
            options,
            observer,
            test,
            locks: Mutex::default(),
            closed: CancellationToken::new(),
            guards: TaskTracker::new(),
            runner: Runner::current()?,
        });
        let mut all = SESSIONS.lock();
        all.retain(|other| other.get().is_some_and(|other| other.strong_count() > 0));
        all.push(ProcessBound::new(Arc::downgrade(&session)));
        Ok(session)
    }

    /// Returns all sessions of this process.
    pub(crate) fn all() -> Vec<Arc<Self>> {
        SESSIONS.lock().iter().filter_map(|session| session.get()?.upgrade()).collect()
    }

    /// Makes a call that raises `Closed` as soon as the session is closed.
    pub(crate) fn call<T, F>(self: &Arc<Self>, kind: Kind, call: impl FnOnce(Arc<Self>) -> F) -> Call
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (session, future) = (self.clone(), Box::pin(call(self.clone())));
        Call::new(self.runner, kind, async move {
            let result = session.closed.run_until_cancelled(future).await;
            result.unwrap_or_else(|| Err(Error::new(ErrorKind::Closed, "the locks were closed").into()))
        })
    }

    /// Returns the client, which connects at its first request.
    pub(crate) fn locks(&self) -> polylock::Result<polylock::Locks> {
        let mut locks = self.locks.lock();
        match &*locks {
            Some(locks) => Ok(locks.clone()),
            None => Ok(locks.insert(self.open()?).clone()),
        }
    }

    /// Returns the client once it has connected. Unlike a request, this may take longer than `request_timeout`.
    pub(crate) async fn connect(&self) -> polylock::Result<polylock::Locks> {
        let locks = self.locks()?;
        locks.ensure_connected().await.map(|()| locks)
    }

    /// Returns the client if any call has needed it.
    pub(crate) fn opened(&self) -> Option<polylock::Locks> {
        self.locks.lock().clone()
    }

    /// Returns a call that closes the session, and resolves to the names whose release was not confirmed.
    ///
    /// Closing the engine tells all holders to stop. We therefore wait for the guards first, so that jobs can finish.
    ///
    /// `stalled` guards cannot be released until the call returns. If only they are left, it returns, and the session
    /// closes after their release.
    pub(crate) fn close(self: &Arc<Self>, wait: Duration, stalled: usize) -> Call {
        let session = self.clone();
        session.closed.cancel();
        session.guards.close();
        Call::new(self.runner, Kind::Uninterrupted, async move {
            if stalled == 0 {
                let _ = timeout(wait, session.guards.wait()).await;
            } else if timeout(wait, session.until_guards_left(stalled)).await.is_ok() {
                tokio::spawn(async move {
                    session.guards.wait().await;
                    session.close_engine().await
                });
                return Ok(Vec::new());
            } else {
                warn!(
                    "other locks were still held when `wait` expired, so the block that has called `close` loses its \
                     lock too; call `close` after that block, or on another thread"
                );
            }
            Ok(session.close_engine().await)
        })
    }

    async fn until_guards_left(&self, count: usize) {
        while self.guards.len() > count {
            sleep(RECOUNT).await;
        }
    }

    async fn close_engine(&self) -> Vec<String> {
        // Keep the connection, so that a second `close` also waits for the releases.
        let Some(locks) = self.opened() else { return Vec::new() };
        texts(&locks.close(Duration::ZERO).await)
    }

    fn open(&self) -> polylock::Result<polylock::Locks> {
        let (_inside, options) = (self.runner.handle().enter(), self.options.clone());
        let locks = match self.server.clone() {
            Server::Remote(driver, url) => {
                polylock::Locks::lazy(move || (driver.connect)(url.clone()), options)
            }
            Server::Memory(store, _) => {
                polylock::Locks::with_options(Box::new(store) as Box<dyn Backend>, options)
            }
        }?;
        match self.observer {
            Some(observer) => locks.with_observer(move |event| logs::add_event(observer, event)),
            None => Ok(locks),
        }
    }
}

/// Closes the client in the background. Dropping its last handle here would wait for the releases with the GIL held.
impl Drop for Session {
    fn drop(&mut self) {
        if let Some(locks) = self.opened() {
            let ttl = self.options.ttl;
            self.runner.dropped.spawn_on(async move { locks.close(ttl).await }, self.runner.handle());
        }
    }
}

/// Closes all locks that this process has used, as `close` does.
#[pyfunction]
pub(crate) fn close_all() -> Vec<Call> {
    let dropped = Runner::started().map(|runner| {
        Call::new(runner, Kind::Cancellable, async {
            runner.dropped.close();
            let _ = timeout(LAST_RELEASES, runner.dropped.wait()).await;
            Ok(Vec::<String>::new())
        })
    });
    Session::all().iter().map(|session| session.close(Duration::ZERO, 0)).chain(dropped).collect()
}

pub(crate) fn texts(names: &[Name]) -> Vec<String> {
    names.iter().map(|name| name.as_str().to_owned()).collect()
}
