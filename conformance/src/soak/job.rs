use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// A job of a soak. Its slots are known by a time since 1970.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) name: String,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    /// One client calls `once` for one key. No later run can make up for a listing that has failed.
    Single,
    /// All clients call `once` with one of the last seconds as the key.
    Keys,
    /// All clients call `once` for each second.
    Period,
    /// All clients call `repeat` with [`CRON`].
    Cron,
}

/// The even seconds.
pub(super) const CRON: &str = "*/2 * * * * *";

/// After so many rounds, the names of jobs are used again, so that a long soak does not fill the list of jobs.
pub(super) const NEW_NAMES: u64 = 32;

impl Job {
    /// The job of this kind that all clients of a round share.
    pub(super) fn shared(kind: Kind, round: u64) -> Self {
        // Some backends limit the number of keys of one lock.
        let number = if kind == Kind::Keys { round } else { round % NEW_NAMES };
        Self { name: format!("job/{number}/{kind:?}").to_lowercase(), kind }
    }

    pub(super) fn single(round: u64, client: usize, number: usize) -> Self {
        Self { name: format!("job/{}/{client}/{number}", round % NEW_NAMES), kind: Kind::Single }
    }
}

impl Kind {
    /// The time from one slot to the next.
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
