use lock_core::backend::Moment;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An event in a client's attempt to get a lock. All times count from the start of the boot clock, which the
/// processes of one machine share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Event {
    /// The client waits without a timeout.
    Waits { name: String, at: Duration },
    /// The client holds `shares` shares of the lock.
    Holds { name: String, shares: u64, token: u64, at: Duration, valid_until: Duration },
    /// It holds the lock, and less than half of the lease is left, although it is renewed after a third.
    Overdue { at: Duration, valid_until: Duration },
    /// It is about to release the lock.
    Releases { at: Duration, valid_until: Duration },
    /// The client lost the lock. `delayed` is how long the machine may have kept it from running.
    Lost { why: String, at: Duration, delayed: Duration },
    /// The server did not find the lock on release, although the lease was still valid.
    Missed { name: String, why: String, at: Duration },
    /// The client gave up, or found the lock busy.
    Leaves,
    /// The attempt failed with an error. `delayed` is the same as in `Lost`.
    Fails { name: String, why: String, at: Duration, delayed: Duration, transient: bool },
}

/// Returns the current time in the form that events use.
pub(super) fn now() -> Duration {
    Moment::now().since_start()
}
