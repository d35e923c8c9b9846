use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lock_core::backend::Mutex;

use tokio_util::task::AbortOnDropHandle;

const BEAT: Duration = Duration::from_millis(10);
/// How long after a stall delays are still attributed to it.
const REMEMBERED: Duration = Duration::from_secs(3);

/// Measures how long this process was kept from running, either by a loaded machine or by SIGSTOP.
#[derive(Debug)]
pub(crate) struct Stalls {
    state: Arc<Mutex<State>>,
    _beat: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct State {
    last: Instant,
    worst: Duration,
    since: Instant,
}

impl Stalls {
    /// Starts measuring stalls on the current runtime.
    pub(crate) fn start() -> Self {
        let now = Instant::now();
        let state = Arc::new(Mutex::new(State { last: now, worst: Duration::ZERO, since: now }));
        let shared = state.clone();
        let beat = tokio::spawn(async move {
            loop {
                tokio::time::sleep(BEAT).await;
                shared.lock().beat(Instant::now());
            }
        });
        Self { state, _beat: AbortOnDropHandle::new(beat) }
    }

    /// Returns the longest recent stall.
    pub(crate) fn worst(&self) -> Duration {
        let state = self.state.lock();
        state.worst.max(state.last.elapsed().saturating_sub(BEAT))
    }
}

impl State {
    fn beat(&mut self, now: Instant) {
        let late = now.duration_since(self.last).saturating_sub(BEAT);
        if late >= self.worst || now.duration_since(self.since) > REMEMBERED {
            (self.worst, self.since) = (late, now);
        }
        self.last = now;
    }
}
