use std::{sync::Arc, thread, time::Duration};

use lock_core::backend::Mutex;

use lock_core::backend::Moment;

use super::outages::Outages;

/// Records the periods in which this process could not run because the machine was paused or overloaded.
///
/// The measurement has its own thread, so the clients under test hardly affect it.
#[derive(Debug, Default)]
pub(super) struct Machine {
    stalls: Arc<Mutex<Outages>>,
}

const BEAT: Duration = Duration::from_millis(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

impl Machine {
    /// Starts the measurement, which runs until the value is dropped.
    pub(super) fn watch() -> Self {
        let machine = Self::default();
        let stalls = Arc::downgrade(&machine.stalls);
        thread::spawn(move || {
            let mut last = Moment::now();
            while let Some(stalls) = stalls.upgrade() {
                thread::sleep(BEAT);
                let now = Moment::now();
                if now.saturating_since(last) > 2 * BEAT {
                    stalls.lock().add(None, last, now);
                }
                last = now;
            }
        });
        machine
    }

    /// Returns how long the process was stalled between `from` and `until`.
    pub(super) fn stalled(&self, from: Moment, until: Moment) -> Duration {
        self.stalls.lock().length(0, from, until)
    }

    /// Retries connecting for up to half a minute, not counting stalls. On a loaded machine, a single attempt can time
    /// out.
    pub(super) async fn connect<T, E, F>(&self, attempt: impl Fn() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let start = Moment::now();
        loop {
            let error = match attempt().await {
                Ok(connected) => return Ok(connected),
                Err(error) => error,
            };
            let now = Moment::now();
            if now.saturating_since(start).saturating_sub(self.stalled(start, now)) > CONNECT_TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
    }

    /// Forgets what was measured.
    pub(super) fn reset(&self) {
        *self.stalls.lock() = Outages::default();
    }

    #[cfg(test)]
    pub(super) fn stalls(&self, from: Moment, until: Moment) {
        self.stalls.lock().add(None, from, until);
    }
}
