use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread::{self, Thread},
    time::Duration,
};

use polylock::backend::BackgroundThread;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::{Notify, Semaphore, SemaphorePermit},
};
use tokio_util::task::TaskTracker;

use crate::{errors::Result, process_bound::PerProcess};

/// The runner's own thread takes over again when no blocking call has begun for this long.
const PAUSE: Duration = Duration::from_millis(5);

/// How many threads with finished calls may wait for the GIL at once. Further threads sleep until it is their turn.
///
/// A thread that waits for the GIL wakes every 5 ms, so a thousand of them would leave no CPU time for renewals.
const WAITING_FOR_GIL: usize = 8;

static CURRENT: PerProcess<&'static Runner> = PerProcess::new();

/// Runs this process's calls on a Tokio runtime, which the engine treats as the application's runtime.
///
/// Renewals use a separate runtime and separate connections, so calls cannot delay them.
///
/// If there is only one blocking call, the calling thread drives the runtime, because two thread switches would take as
/// long as a request to a fast server. At all other times, the thread `polylock-calls` drives the runtime.
pub(crate) struct Runner {
    runtime: Runtime,
    thread: OnceLock<Thread>,
    /// Asks the runner's thread to leave the runtime to blocking calls.
    step_aside: Notify,
    /// Locked by the blocking call that may run the runtime.
    alone: Mutex<()>,
    /// How many blocking calls have locked `alone` so far.
    blocking: AtomicUsize,
    /// The current number of [`Unattended`] calls.
    unattended: AtomicUsize,
    turns: Semaphore,
    /// The tasks that close the connections of dropped sessions.
    pub(crate) dropped: TaskTracker,
    /// Keeps the renewal thread alive, so that each short-lived connection does not have to restart it.
    _background: Arc<BackgroundThread>,
}

/// Marks a call whose caller does not drive the runtime. While such a call exists, the runner's thread keeps driving.
pub(crate) struct Unattended(&'static Runner);

impl Runner {
    /// Returns this process's runner, which starts on first use and never stops.
    pub(crate) fn current() -> Result<&'static Self> {
        CURRENT.get_or_try_init(|| {
            let runner: &Self = Box::leak(Box::new(Self {
                runtime: Builder::new_current_thread().enable_all().build()?,
                thread: OnceLock::new(),
                step_aside: Notify::new(),
                alone: Mutex::default(),
                blocking: AtomicUsize::new(0),
                unattended: AtomicUsize::new(0),
                turns: Semaphore::new(WAITING_FOR_GIL),
                dropped: TaskTracker::new(),
                _background: BackgroundThread::shared()?,
            }));
            let started = thread::Builder::new().name("polylock-calls".into()).spawn(|| runner.run())?;
            runner.thread.get_or_init(|| started.thread().clone());
            Ok(runner)
        })
    }

    /// Returns this process's runner if it has been started.
    pub(crate) fn started() -> Option<&'static Self> {
        CURRENT.get()
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Blocks on a future. Unless another blocking call is doing so, the calling thread drives the runtime meanwhile.
    pub(crate) fn block_on<T>(&'static self, future: impl Future<Output = T>) -> T {
        // Only one caller may drive the runtime, which would otherwise change threads after every answer.
        let Ok(_alone) = self.alone.try_lock() else {
            let _unattended = self.unattended();
            return self.handle().block_on(future);
        };
        self.blocking.fetch_add(1, SeqCst);
        if self.unattended.load(SeqCst) == 0 {
            self.step_aside.notify_waiters();
        }
        self.runtime.block_on(future)
    }

    /// Waits for permission to compete for the GIL. Drop the permit once this thread holds the GIL.
    pub(crate) fn turn_for_gil(&self) -> Option<SemaphorePermit<'_>> {
        self.handle().block_on(self.turns.acquire()).ok()
    }

    pub(crate) fn unattended(&'static self) -> Unattended {
        self.unattended.fetch_add(1, SeqCst);
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
        Unattended(self)
    }

    fn run(&self) {
        loop {
            self.runtime.block_on(self.step_aside.notified());
            let mut seen = None;
            while self.unattended.load(SeqCst) == 0 {
                let blocking = Some(self.blocking.load(SeqCst));
                if seen == blocking {
                    break;
                }
                seen = blocking;
                thread::park_timeout(PAUSE);
            }
        }
    }
}

impl Drop for Unattended {
    fn drop(&mut self) {
        self.0.unattended.fetch_sub(1, SeqCst);
    }
}
