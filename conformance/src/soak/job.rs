use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// A job in a soak. Each of its slots is identified by a time since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) name: String,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    /// One client calls `once` for a single key. If that run fails to add the job to the job list, no later run can
    /// hide the failure.
    Single,
    /// All clients call `once` with a recent Unix time, in seconds, as the key.
    Keys,
    /// All clients call `once` for each second.
    Period,
    /// All clients call `repeat` with [`CRON`].
    Cron,
}

/// A schedule that fires on every even second.
pub(super) const CRON: &str = "*/2 * * * * *";

/// The number of rounds after which job names are reused, so that a long soak does not fill the job list.
pub(super) const NEW_NAMES: u64 = 32;

impl Job {
    /// Returns the job of this kind that all clients of a round share.
    pub(super) fn shared(kind: Kind, round: u64) -> Self {
        // Give a job with keys a new name in every round, because some backends limit the number of keys of one lock.
        let number = if kind == Kind::Keys { round } else { round % NEW_NAMES };
        Self { name: format!("job/{number}/{kind:?}").to_lowercase(), kind }
    }

    pub(super) fn single(round: u64, client: usize, number: usize) -> Self {
        Self { name: format!("job/{}/{client}/{number}", round % NEW_NAMES), kind: Kind::Single }
    }
}

impl Kind {
    /// Returns the time from one slot to the next.
    pub(super) fn period(self) -> Duration {
        Duration::from_secs(if self == Self::Cron { 2 } else { 1 })
    }

    pub(super) fn has_keys(self) -> bool {
        matches!(self, Self::Single | Self::Keys)
    }
}

pub(super) fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Returns the current time in the form that slots use.
pub(super) fn wall_time() -> Duration {
    since_1970(SystemTime::now())
}
