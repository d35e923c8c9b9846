//! Notices when the time of the server's answers disagrees with its stamps, as behind a proxy that sets `Date`.

use std::time::{Duration, SystemTime};

use lock_core::backend::{Finding, Mutex};
use tracing::warn;

/// The server's clock runs at most this fast, compared with ours.
const FASTEST: f64 = 1.01;

const REMEDY: &str = "let the proxy pass on the server's Date (in nginx: `proxy_pass_header Date;`), synchronise the \
                      clocks gradually (a step forward ends leases early), or raise the option `skew` on every client, \
                      which keeps the lock of a crashed holder taken for that much longer";

/// What the last comparison has found.
#[derive(Debug, Default)]
pub(crate) struct ClockCheck(Mutex<Option<Finding>>);

impl ClockCheck {
    /// Compares the server's times for a lease with its `age`, which is at most that by this process's clock.
    pub(crate) fn compare(&self, stamp: SystemTime, now: SystemTime, age: Duration, tolerance: Duration) {
        let finding = match now.duration_since(stamp) {
            Ok(told) => {
                let lead = told.saturating_sub(age.mul_f64(FASTEST));
                (lead >= tolerance).then(|| ahead(lead))
            }
            // This only delays a takeover, and a store that estimates the server's time is always a little behind.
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
