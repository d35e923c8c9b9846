use std::{
    fmt, process,
    sync::{Arc, Weak, mpsc},
    thread::{self, ThreadId},
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

use super::backstop::Backstop;
use crate::{
    Error, ErrorKind, Result,
    backend::{Clock, Moment, Mutex, Sleep, platform::per_process::PerProcess},
};

/// The thread on which polylock renews locks and releases dropped guards.
///
/// The thread has its own Tokio runtime, so renewals continue even if the application blocks all of its threads. Each
/// process has one background thread, which starts at the first call of [`shared`](Self::shared) and exits when the
/// last reference is dropped. A forked child inherits no threads, so it starts its own.
///
/// A second thread starts and exits with it. That thread only ends locks at their deadlines, so that their holders stop
/// even if the background thread is blocked.
pub struct BackgroundThread {
    runtime: Handle,
    id: ThreadId,
    pub(crate) backstop: Backstop,
    /// Dropping this sender stops the thread.
    _stop: oneshot::Sender<()>,
}

type Shared = PerProcess<Mutex<Weak<BackgroundThread>>>;

static SHARED: Shared = PerProcess::new();

impl BackgroundThread {
    /// Returns the background thread of this process, starting it if necessary.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Unavailable`] if the operating system does not start another thread.
    pub fn shared() -> Result<Arc<Self>> {
        Self::of_process(&SHARED, process::id())
    }

    fn of_process(threads: &Shared, process: u32) -> Result<Arc<Self>> {
        let mut shared = threads.of(process).lock();
        if let Some(running) = shared.upgrade() {
            return Ok(running);
        }
        let started = Arc::new(Self::start()?);
        *shared = Arc::downgrade(&started);
        Ok(started)
    }

    fn start() -> Result<Self> {
        let failed = |error: std::io::Error| {
            Error::new(ErrorKind::Unavailable, "could not start polylock's background thread")
                .with_source(error)
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let (started, runtime) = mpsc::sync_channel(1);
        // The runtime is made and dropped on its own thread: dropping it inside async code would panic.
        let thread = thread::Builder::new().name("polylock".into()).spawn(move || {
            let runtime = match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(error))),
            };
            drop(started.send(Ok(runtime.handle().clone())));
            // The receiver returns an error when `_stop` is dropped, which is the signal to exit.
            let _ = runtime.block_on(stopped);
        });
        let id = thread.map_err(failed)?.thread().id();
        let runtime = runtime.recv().unwrap_or_else(|_| Err(std::io::Error::other("the thread ended")));
        let runtime = runtime.map_err(failed)?;
        let backstop = Backstop::start(runtime.clone()).map_err(failed)?;
        Ok(Self { runtime, id, backstop, _stop: stop })
    }

    /// Returns a handle to the background thread's runtime.
    #[must_use]
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns `true` if called on the background thread.
    #[must_use]
    pub fn is_current(&self) -> bool {
        thread::current().id() == self.id
    }
}

/// Provides timers that can be awaited on any runtime, even if that runtime has timers disabled.
impl Clock for BackgroundThread {
    fn now(&self) -> Moment {
        Moment::now()
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        let _inside = self.runtime.enter();
        Box::pin(tokio::time::sleep(deadline.saturating_since(Moment::now())))
    }
}

impl fmt::Debug for BackgroundThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackgroundThread").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn it_runs_while_it_is_used_and_may_be_dropped_inside_a_runtime() {
        let thread = BackgroundThread::shared().unwrap();
        assert!(!thread.is_current());
        let (ask, answer) = mpsc::channel();
        let inside = thread.clone();
        thread.runtime().spawn(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            ask.send(inside.is_current()).unwrap();
        });
        assert!(answer.recv().unwrap());
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(async move { drop(thread) });
        let again = BackgroundThread::shared().unwrap();
        let (ask, answer) = mpsc::channel();
        again.runtime().spawn(async move { ask.send(()).unwrap() });
        answer.recv().unwrap();
    }

    #[test]
    fn a_child_of_fork_starts_its_own_thread_and_needs_no_mutex_of_its_parent() {
        let first = PerProcess::new();
        let thread_of = |process| BackgroundThread::of_process(&first, process).unwrap();
        let parent = thread_of(1);
        let _locked_at_the_fork = first.of(1).lock();
        let child = thread_of(2);
        assert_ne!(child.id, parent.id);
        assert_eq!(thread_of(2).id, child.id);
        let grandchild_with_a_reused_id = thread_of(1);
        assert!(![parent.id, child.id].contains(&grandchild_with_a_reused_id.id));
    }
}
