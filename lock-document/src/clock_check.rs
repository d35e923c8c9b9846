//! Detects when the time in the server's responses disagrees with its write timestamps. That can happen behind a proxy
//! that sets the `Date` header from its own clock.

use std::time::{Duration, SystemTime};

use lock_core::backend::{Finding, Mutex};
use tracing::warn;

/// The highest assumed rate of the server's clock, relative to this machine's clock.
const FASTEST: f64 = 1.01;

const REMEDY: &str = "let the proxy pass on the server's Date (in nginx: `proxy_pass_header Date;`), synchronise the \
                      clocks gradually (a step forward ends leases early), or raise the option `skew` on every client, \
                      which keeps the lock of a crashed holder taken for that much longer";

/// The problem that the most recent comparison found, if any.
#[derive(Debug, Default)]
pub(crate) struct ClockCheck(Mutex<Option<Finding>>);

impl ClockCheck {
    /// Compares the age of a lease according to the server (`now - stamp`) with `age`, an upper bound that this process
    /// has measured. Logs a warning when the two begin to disagree.
    pub(crate) fn compare(&self, stamp: SystemTime, now: SystemTime, age: Duration, tolerance: Duration) {
        let finding = match now.duration_since(stamp) {
            Ok(told) => {
                let lead = told.saturating_sub(age.mul_f64(FASTEST));
                (lead >= tolerance).then(|| ahead(lead))
            }
            // A lag gets twice the tolerance, because it only delays a takeover, and because a store that estimates the
            // server's time is always a little behind.
            Err(lag) => (lag.duration() > tolerance.saturating_mul(2)).then(|| behind(lag.duration())),
        };
        let before = std::mem::replace(&mut *self.0.lock(), finding.clone());
        if let (None, Some(Finding { problem, remedy, .. })) = (before, finding) {
            warn!("{problem}; {remedy}");
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.0.lock().clone()
    }
}

fn ahead(lead: Duration) -> Finding {
    let problem = format!(
        "the Date of the server's answers is about {:.0} s ahead of its write timestamps, so leases end \
         that much too early, and two clients can hold a lock",
        lead.as_secs_f64()
    );
    Finding::error(problem, REMEDY)
}

fn behind(lag: Duration) -> Finding {
    let problem = format!(
        "the Date of the server's answers is about {:.0} s behind its write timestamps, so a single try \
         finds the lock of a dead holder busy for that much longer",
        lag.as_secs_f64()
    );
    Finding::risk(problem, REMEDY)
}
