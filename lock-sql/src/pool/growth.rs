use std::{sync::Arc, time::Duration};

use lock_core::{Result, backend::Mutex};
use tokio::time::{Instant, sleep, sleep_until};

/// The pool opens another connection once requests have queued for this long in total, within one [`WINDOW`].
const QUEUE_TIME: Duration = Duration::from_millis(50);

const WINDOW: Duration = Duration::from_secs(1);

/// How long a pool stops growing after a failed login, as on a full server. The pause doubles with each further attempt.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// The start and the length of the current pause, if the last login has failed. Both pools of a backend share it.
pub(super) type Pause = Arc<Mutex<Option<(Instant, Duration)>>>;

/// Decides when a pool whose connections are all in use opens another one.
///
/// The waits of successive requests are added up. Under steady load each request waits only briefly, so a limit for a
/// single wait would never let the pool grow.
#[derive(Debug)]
pub(super) struct Growth {
    state: Mutex<State>,
    pause: Pause,
}

#[derive(Debug)]
struct State {
    window_began: Instant,
    /// How long requests have queued since `window_began`, or since the pool last grew.
    queued: Duration,
}

/// A guard that measures one request's wait, and adds that time to `State::queued` when it is dropped.
struct Wait<'a> {
    growth: &'a Growth,
    began: Instant,
}

impl Growth {
    pub(super) fn new(pause: Pause) -> Self {
        Self { state: Mutex::new(State { window_began: Instant::now(), queued: Duration::ZERO }), pause }
    }

    /// Resolves when the pool should grow. The first request in the queue polls this until it gets a connection.
    pub(super) async fn due(&self) {
        let wait = Wait { growth: self, began: Instant::now() };
        let deadline = {
            let mut state = self.state.lock();
            if wait.began > state.window_began + WINDOW {
                (state.window_began, state.queued) = (wait.began, Duration::ZERO);
            }
            wait.began + QUEUE_TIME.saturating_sub(state.queued)
        };
        // Do not sleep if the deadline has passed. Timers round up to a millisecond, and a fast server always frees a
        // connection within that time, so the pool would never grow.
        if deadline > wait.began {
            sleep_until(deadline).await;
        }
        while !self.may_log_in() {
            sleep(QUEUE_TIME).await;
        }
        drop(wait);
        self.state.lock().queued = Duration::ZERO;
    }

    /// Starts a pause after a failed login, or ends it after a successful one.
    pub(super) fn login_ended<T>(&self, outcome: &Result<T>) {
        let mut pause = self.pause.lock();
        *pause = outcome.is_err().then(|| pause.unwrap_or_else(|| (Instant::now(), FIRST_PAUSE)));
    }

    /// Returns `false` during a pause. After it, allows one login and starts the next pause.
    fn may_log_in(&self) -> bool {
        let Some((start, length)) = &mut *self.pause.lock() else { return true };
        let is_over = start.elapsed() >= *length;
        if is_over {
            (*start, *length) = (Instant::now(), LONGEST_PAUSE.min(*length * 2));
        }
        is_over
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.growth.state.lock().queued += self.began.elapsed();
    }
}
