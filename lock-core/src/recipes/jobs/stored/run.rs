use std::time::{Duration, SystemTime};

use crate::{outcome::Outcome, recipes::jobs::time::wall_time::millis, state::Record};

/// The minimum retry delay, which keeps a job that fails immediately from running in a busy loop.
pub(crate) const MIN_DELAY: Duration = Duration::from_millis(100);

/// One run of a job, as listed in its [`History`](crate::recipes::History).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// The [label](crate::Options::label) of the process.
    pub by: String,
    /// When the run started, according to that process's clock. Older releases recorded only the end of a run.
    pub started: SystemTime,
    /// The duration of the run, if it is known.
    pub took: Option<Duration>,
    /// The result of the run.
    pub outcome: Outcome,
    /// The number of this attempt within its slot, starting at 1.
    pub attempt: u32,
    /// The start of the run's slot, or `None` if the run was for a key.
    pub slot: Option<SystemTime>,
    /// The run's [key](crate::recipes::Slot::key). Long keys are truncated, except in the latest run.
    pub key: Option<String>,
    /// The fencing token, which identifies the run.
    pub(crate) token: u64,
}

impl Run {
    /// Returns when the run ended, or when it started if the end is unknown.
    #[must_use]
    pub fn ended(&self) -> SystemTime {
        self.started + self.took.unwrap_or_default()
    }

    /// Returns when the attempt after this one may start. See
    /// [`Slot::with_retry_after`](crate::recipes::Slot::with_retry_after).
    pub(crate) fn retry_at(&self, first_delay: Duration) -> SystemTime {
        if self.outcome == Outcome::Interrupted {
            return self.ended();
        }
        // Jobs measure time in whole milliseconds, so nobody would sleep for a fraction of one.
        let first_delay = Duration::from_millis(millis(first_delay.clamp(MIN_DELAY, Record::LIFETIME)));
        self.ended() + first_delay * (1 << self.attempt.saturating_sub(1).min(6))
    }
}
