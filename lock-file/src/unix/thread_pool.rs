use std::{
    collections::VecDeque,
    fmt, io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Condvar, PoisonError},
    thread,
    time::Duration,
};

use lock_core::{Error, ErrorKind, Result, backend::Mutex};
use tokio::sync::oneshot;

const MAX_THREADS: usize = 64;
/// How long an idle thread waits for work before it exits. The last thread waits indefinitely.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Threads for file operations, which block.
///
/// The first thread starts with the pool and stays, so a process that cannot start any more threads still
/// renews and releases its locks. More are started while there is more work.
pub(crate) struct ThreadPool(Arc<Shared>);

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    threads: usize,
    idle: usize,
    closed: bool,
}

impl ThreadPool {
    /// Starts the first thread.
    pub(crate) fn start() -> Result<Self> {
        let shared = Arc::new(Shared::default());
        shared.start_thread(&mut shared.state.lock()).map_err(|error| {
            let text =
                "could not start a thread for file operations; check the limit of processes (ulimit -u)";
            Error::new(ErrorKind::Unavailable, text).with_source(error)
        })?;
        Ok(Self(shared))
    }

    /// Runs a blocking function and returns its result. It runs to its end even if the future is dropped.
    pub(crate) async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let (sender, result) = oneshot::channel();
        self.spawn(move || drop(sender.send(job())));
        result.await.map_err(|e| Error::new(ErrorKind::Internal, "a file operation panicked").with_source(e))
    }

    /// Runs a blocking function in the background.
    pub(crate) fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        let mut state = self.0.state.lock();
        state.queue.push_back(Box::new(job));
        if state.queue.len() > state.idle && state.threads < MAX_THREADS {
            // If no thread can be started, an existing thread runs the job later.
            let _ = self.0.start_thread(&mut state);
        }
        drop(state);
        self.0.changed.notify_one();
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        self.0.state.lock().closed = true;
        self.0.changed.notify_all();
    }
}

impl fmt::Debug for ThreadPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ThreadPool").field("threads", &self.0.state.lock().threads).finish_non_exhaustive()
    }
}

impl Shared {
    fn start_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        let shared = self.clone();
        thread::Builder::new().name("polylock-file".into()).spawn(move || shared.work())?;
        state.threads += 1;
        Ok(())
    }

    /// Runs jobs until the pool is closed and its queue is empty.
    fn work(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(job) = state.queue.pop_front() {
                drop(state);
                // Catch a panic so that the thread survives. The caller notices the panic because its result channel
                // closes.
                let _ = catch_unwind(AssertUnwindSafe(job));
                state = self.state.lock();
                continue;
            }
            if state.closed {
                break;
            }
            state.idle += 1;
            let timeout = if state.threads == 1 { Duration::MAX } else { IDLE_TIMEOUT };
            let (locked, waited) =
                self.changed.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner);
            state = locked;
            state.idle -= 1;
            if waited.timed_out() && state.queue.is_empty() && state.threads > 1 {
                break;
            }
        }
        state.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_panic_is_an_error_and_the_next_job_runs() {
        let pool = ThreadPool::start().unwrap();
        let error = pool.run(|| std::panic::resume_unwind(Box::new("on purpose"))).await;
        assert_eq!(error.map(|(): ()| ()).unwrap_err().kind(), ErrorKind::Internal);
        assert_eq!(pool.run(|| 7).await.unwrap(), 7);
    }

    #[test]
    fn a_job_that_blocks_does_not_delay_the_others() {
        let pool = ThreadPool::start().unwrap();
        let all = Arc::new(Barrier::new(MAX_THREADS + 1));
        for _ in 0..MAX_THREADS {
            let all = all.clone();
            pool.spawn(move || _ = all.wait());
        }
        all.wait();
    }

    #[test]
    fn all_jobs_run_even_if_the_pool_is_dropped() {
        let pool = ThreadPool::start().unwrap();
        let (done, results) = mpsc::channel();
        for number in 0..100 {
            let done = done.clone();
            pool.spawn(move || done.send(number).unwrap());
        }
        drop((pool, done));
        assert_eq!(results.iter().count(), 100);
    }
}
