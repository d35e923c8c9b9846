//! Reports [events](crate::events) to the [`metrics`] crate, which can export them to Prometheus, StatsD or
//! OpenTelemetry.
//!
//! | metric | labels | |
//! | --- | --- | --- |
//! | `polylock_wait_seconds` | `lock`, `result`: `acquired` or `busy` | a histogram of the times that callers have waited |
//! | `polylock_hold_seconds` | `lock` | a histogram of the times for which locks were held |
//! | `polylock_lost_total` | `lock` | counts the locks that were lost, except by [`close`](crate::Locks::close) |
//! | `polylock_job_seconds` | `lock`, [`outcome`](crate::recipes::Outcome::as_str) | a histogram of the runs of jobs |

use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};

use crate::{
    Loss,
    events::{Event, EventKind},
};

const WAIT: &str = "polylock_wait_seconds";
const HOLD: &str = "polylock_hold_seconds";
const LOST: &str = "polylock_lost_total";
const JOB: &str = "polylock_job_seconds";

/// Returns an observer for [`Locks::with_observer`](crate::Locks::with_observer). Install the recorder first.
///
/// `group` maps a lock's name to the value of the label `lock`. Keep the number of distinct values small, because each
/// value creates its own time series.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> polylock::Result<()> {
/// // `orders/42` counts as `orders`.
/// let observer = polylock::metrics::observer(|name| name.split('/').next().unwrap_or(name));
/// let locks = polylock::connect("memory:").await?.with_observer(observer)?;
/// # Ok(())
/// # }
/// ```
pub fn observer(group: impl Fn(&str) -> &str + Send + 'static) -> impl FnMut(Event) + Send + 'static {
    describe_histogram!(WAIT, Unit::Seconds, "How long callers have waited for a lock.");
    describe_histogram!(HOLD, Unit::Seconds, "How long a lock was held.");
    describe_counter!(LOST, "How many locks were lost.");
    describe_histogram!(JOB, Unit::Seconds, "How long a run of a job took.");
    move |Event { name, kind, duration, .. }| {
        let lock = group(name.as_str()).to_owned();
        // Create the counter even without a loss, because monitoring can only detect an increase from an earlier
        // sample.
        let is_lost = matches!(kind, EventKind::Lost(loss) if loss != Loss::Closed);
        counter!(LOST, "lock" => lock.clone()).increment(is_lost.into());
        let histogram = match kind {
            EventKind::Acquired => histogram!(WAIT, "lock" => lock, "result" => "acquired"),
            EventKind::Busy => histogram!(WAIT, "lock" => lock, "result" => "busy"),
            EventKind::Released | EventKind::Lost(_) => histogram!(HOLD, "lock" => lock),
            EventKind::Job(outcome) => histogram!(JOB, "lock" => lock, "outcome" => outcome.as_str()),
            _ => return,
        };
        histogram.record(duration);
    }
}
