use std::time::Duration;

use lock_core::backend::Finding;

const DAY: Duration = Duration::from_hours(24);

/// The largest value of `keep_unused`, which is about ten years.
const MAX_DAYS: u32 = 3650;

/// `polylock check` suggests a shorter `keep_unused` if the table has at least this many rows.
const MANY_ROWS: i64 = 1_000_000;

/// How long the row of an unused lock is kept. The unit is days, because a row stores only the date of its last use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepUnused(u32);

impl KeepUnused {
    /// Rounds the time up to whole days, and limits it to the supported range.
    #[must_use]
    pub fn new(time: Duration) -> Self {
        let days = time.as_nanos().div_ceil(DAY.as_nanos());
        Self(u32::try_from(days).unwrap_or(MAX_DAYS).clamp(1, MAX_DAYS))
    }

    /// Returns the number of days.
    #[must_use]
    pub fn days(self) -> u32 {
        self.0
    }

    /// Returns a warning if the table of locks is large, and a shorter `keep_unused` is possible.
    #[must_use]
    pub fn finding(self, rows: i64, bytes: i64) -> Option<Finding> {
        let (millions, megabytes, days) = (rows as f64 / 1e6, bytes / 1_000_000, self.0);
        let problem = format!(
            "the table of locks has about {millions:.1} million rows and takes {megabytes} MB, because each name keeps \
             its row for {days} days after its last use"
        );
        let remedy = "add `keep_unused=1d` to the URL of your clients. Fencing tokens can then get smaller, for all \
                      clients of this table, if the server's clock is set back by more than a day";
        (rows >= MANY_ROWS && days > 1).then(|| Finding::risk(problem, remedy))
    }
}

impl Default for KeepUnused {
    fn default() -> Self {
        Self(30)
    }
}
