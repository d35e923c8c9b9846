use std::{fmt, time::Duration};

use lock_core::recipes::Schedule;

use crate::chance::{one_in, one_of};

/// A schedule that is simple enough for the checks to compute its times without using polylock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rule {
    /// The period in seconds, which divides a minute evenly.
    period: u64,
    /// The first second in each minute of a cron expression. `None` for a plain period.
    first: Option<u64>,
}

impl Rule {
    pub(crate) const LONGEST_PERIOD: Duration = Duration::from_mins(1);

    pub(crate) fn random() -> Self {
        let period = one_of(&[15, 30, 60]);
        Self { period, first: (!one_in(4)).then(|| fastrand::u64(..period)) }
    }

    /// Returns `true` if the schedule fires at this second since 1970.
    pub(crate) fn has(self, second: u64) -> bool {
        second % self.period == self.first.unwrap_or(0)
    }

    pub(crate) fn is_cron(self) -> bool {
        self.first.is_some()
    }

    pub(crate) fn schedule(self, time_zone: &str) -> Schedule {
        let schedule = match self.first {
            Some(_) => Schedule::cron(&self.to_string()),
            None => Schedule::every(Duration::from_secs(self.period)),
        };
        let schedule = schedule.and_then(|schedule| schedule.in_time_zone(time_zone));
        schedule.unwrap_or_else(|error| panic!("{self}: {error}"))
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.first else { return write!(f, "every {} s", self.period) };
        let seconds: Vec<_> =
            (0..60 / self.period).map(|time| (first + time * self.period).to_string()).collect();
        write!(f, "{} * * * * *", seconds.join(","))
    }
}
