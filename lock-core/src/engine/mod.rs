//! What happens between an application and a backend, the same for every server.
//!
//! Start reading at [`acquire`]. A lock that is free passes through five files: `acquire` (the caller's
//! task), `local_queue` (its turn within this process), `requests` (the request and its timeout), `waiting`
//! (the answer) and `held_lock` (what the guard owns). A lock that is busy stays in `waiting`. One that is held
//! for longer than a moment goes on in `renewal`, and whatever is dropped in `cleanup`. `shutdown` lets
//! the end of a program wait for that. `flow` decides when a request may be sent.

mod acquire;
mod cleanup;
mod counters;
mod delivery;
mod flow;
mod held_lock;
mod lazy;
mod local_queue;
mod names;
mod observer;
mod records;
mod renewal;
mod requests;
mod settings;
mod shutdown;
mod waiting;

use std::{any::Any, sync::Arc, time::Duration};

use tokio::{runtime::Handle, sync::watch};
use tokio_util::task::TaskTracker;

use self::{cleanup::Cleanup, flow::Flow, local_queue::LocalQueues, renewal::Renewals};
pub(crate) use self::{
    held_lock::{HeldLock, LockState},
    lazy::LazyBackend,
    observer::{Observer, Stopwatch},
    requests::Requests,
    settings::Settings,
};
use crate::{
    Error, ErrorKind, Name, Result,
    backend::{Backend, BackgroundThread, Clock, Moment, ServerInfo, boxed, current_runtime},
    guarantees::Guarantees,
    statistics::Statistics,
};

/// What all clones of a [`Locks`](crate::Locks) and all of its locks share.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) requests: Arc<Requests>,
    /// The backend of `requests`, if it connects at its first request.
    pub(crate) lazy: Option<LazyBackend>,
    queues: Arc<LocalQueues>,
    cleanup: Arc<Cleanup>,
    renewals: Renewals,
    /// The application's runtime, on which tasks wait for locks.
    pub(crate) application: Handle,
    /// The runtime that renews and releases.
    pub(crate) background: Handle,
    /// Renewals, waiting tasks and releases: what [`close`](Self::close) waits for.
    tasks: TaskTracker,
    closing: Closing,
}

/// By when everything must be released; `None` until [`Engine::close`] is called.
type Closing = watch::Sender<Option<Moment>>;

impl Engine {
    /// Renews and releases on the runtime `background`. It belongs to `thread`, if there is one.
    pub(crate) fn new(
        backend: impl Backend,
        settings: &Settings,
        clock: Arc<dyn Clock>,
        background: &Handle,
        thread: Option<Arc<BackgroundThread>>,
    ) -> Result<Self> {
        let application = current_runtime()?;
        let lazy = (&backend as &dyn Any).downcast_ref::<LazyBackend>().cloned();
        let flow = Flow::new(clock.clone(), settings.request_timeout, settings.renewal_timeout());
        let requests = Arc::new(Requests::new(boxed(backend), flow, settings.request_timeout, clock, thread));
        let tasks = TaskTracker::new();
        Ok(Self {
            queues: Arc::new(LocalQueues::new(settings.options.max_waiters)),
            cleanup: Cleanup::start(requests.clone(), tasks.clone(), application.clone(), background),
            renewals: Renewals::new(tasks.clone(), background),
            requests,
            lazy,
            application,
            background: background.clone(),
            tasks,
            closing: Closing::new(None),
        })
    }

    pub(crate) fn now(&self) -> Moment {
        self.requests.clock.now()
    }

    pub(crate) async fn server_info(&self) -> Result<ServerInfo> {
        // It may take several requests.
        let timeout = self.requests.sleep(self.requests.timeout * 5);
        tokio::select! {
            info = self.requests.backend().server_info() => info,
            () = timeout => Err(Error::new(ErrorKind::Timeout, "the server did not describe itself in time")),
        }
    }

    /// Returns `false` until a lazy backend has connected for the first time.
    pub(crate) fn has_connected(&self) -> bool {
        self.lazy.as_ref().is_none_or(LazyBackend::has_connected)
    }

    pub(crate) fn guarantees(&self) -> Guarantees {
        self.requests.backend().guarantees()
    }

    pub(crate) fn statistics(&self) -> Statistics {
        let held_back = self.requests.flow.held_back();
        self.requests.counters.snapshot(self.queues.waiting(), held_back, self.cleanup.pending.count())
    }

    /// Fails all acquires, ends all held locks, and releases each when its guard is dropped, or after
    /// `timeout`. Then closes the backend. Returns the names whose release was not confirmed.
    pub(crate) async fn close(&self, timeout: Duration) -> Vec<Name> {
        let clock = &self.requests.clock;
        let deadline = clock.now() + timeout;
        self.cleanup.pending.record_unconfirmed();
        self.closing.send_replace(Some(deadline));
        self.requests.flow.close();
        self.tasks.close();
        tokio::select! {
            () = self.tasks.wait() => {}
            () = clock.sleep_until(deadline + self.requests.timeout) => {}
        }
        self.requests.close().await;
        self.cleanup.shutdown.complete();
        self.cleanup.pending.unconfirmed()
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closing.borrow().is_some() { Err(closed()) } else { Ok(()) }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.cleanup.shutdown.last_handle_dropped();
    }
}

fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the locks were closed")
}

/// Resolves when [`Engine::close`] is called, with the time by which everything must be released.
async fn close_called(closing: &mut watch::Receiver<Option<Moment>>) -> Moment {
    let called = closing.wait_for(Option::is_some).await.map(|deadline| *deadline);
    match called {
        Ok(Some(deadline)) => deadline,
        // Nobody can call it any more.
        _ => std::future::pending().await,
    }
}
