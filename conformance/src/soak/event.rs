use lock_core::backend::Moment;
use serde::{Deserialize, Serialize};
use std::time::Duration;

use super::job::Job;

/// An event in a client's attempt to get a lock. All times count from the start of the boot clock, which the
/// processes of one machine share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Event {
    /// The client waits without a timeout.
    Waits { name: String, at: Duration },
    /// The client holds `shares` shares of the lock, for which it has `asked` before.
    Holds { name: String, shares: u64, token: u64, asked: Duration, at: Duration, valid_until: Duration },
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
    /// Something happens to a job. A run is also reported as a hold of the job's lock.
    Job(Job, JobEvent),
    /// Something happens in the election. A leadership is also reported as a hold of its lock.
    Election(ElectionEvent),
}

/// `slot` and `wall_time` count from 1970.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum JobEvent {
    /// From now on, the client tries to run the job.
    Due,
    /// The work for a slot starts.
    Runs { slot: Duration, asked: Duration, at: Duration, wall_time: Duration },
    /// The slot is marked as done, so no run of it may start after `at`.
    Marked { slot: Duration, at: Duration },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum ElectionEvent {
    /// The client is about to campaign.
    Campaigns { address: String },
    /// It has won.
    Leads { token: u64, address: String },
    /// Its observer has returned the token and the address of a leader, or that there is none.
    Sees { leader: Option<(u64, String)> },
}

/// Returns the current time in the form that events use.
pub(super) fn now() -> Duration {
    Moment::now().since_start()
}
