use std::time::Duration;

use lock_core::backend::Mutex;
use tokio::time::{Instant, sleep_until};

/// The pool opens another connection once requests have queued for this long in total, within one [`WINDOW`].
const QUEUE_TIME: Duration = Duration::from_millis(50);

const WINDOW: Duration = Duration::from_secs(1);

/// How long the pool stops growing after a full server has refused a new connection.
const PAUSE: Duration = Duration::from_secs(1);

/// Decides when a pool whose connections are all in use opens another one.
///
/// The waits of successive requests are added up. Under steady load each request waits only briefly, so a limit for a
/// single wait would never let the pool grow.
#[derive(Debug)]
pub(super) struct Growth(Mutex<State>);

#[derive(Debug)]
struct State {
    window_began: Instant,
    /// How long requests have queued since `window_began`, or since the pool last grew.
    queued: Duration,
    paused_until: Instant,
}

/// A guard that measures one request's wait, and adds that time to `State::queued` when it is dropped.
struct Wait<'a> {
    growth: &'a Growth,
    began: Instant,
}

impl Growth {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(State { window_began: now, queued: Duration::ZERO, paused_until: now }))
    }

    /// Resolves when the pool should grow. The first request in the queue polls this until it gets a connection.
    pub(super) async fn due(&self) {
        let wait = Wait { growth: self, began: Instant::now() };
        let deadline = {
            let mut state = self.0.lock();
            if wait.began > state.window_began + WINDOW {
                (state.window_began, state.queued) = (wait.began, Duration::ZERO);
            }
            state.paused_until.max(wait.began + QUEUE_TIME.saturating_sub(state.queued))
        };
        // Do not sleep if the deadline has passed. Timers round up to a millisecond, and a fast server always frees a
        // connection within that time, so the pool would never grow.
        if deadline > wait.began {
            sleep_until(deadline).await;
        }
        drop(wait);
        self.0.lock().queued = Duration::ZERO;
    }

    /// Stops the pool from growing for a while.
    pub(super) fn pause(&self) {
        self.0.lock().paused_until = Instant::now() + PAUSE;
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.growth.0.lock().queued += self.began.elapsed();
    }
}
