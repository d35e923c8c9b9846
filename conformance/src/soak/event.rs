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
    /// The client was granted `shares` shares of the lock. It called acquire at the time `asked`.
    Holds { name: String, shares: u64, token: u64, asked: Duration, at: Duration, valid_until: Duration },
    /// Less than half of a held lock's lease is left, although it should have been renewed after a third.
    Overdue { at: Duration, valid_until: Duration },
    /// The client is about to release the lock.
    Releases { at: Duration, valid_until: Duration },
    /// The client lost the lock. `delayed` is how long the machine may have kept the client from running.
    Lost { why: String, at: Duration, delayed: Duration },
    /// The server did not find the lock on release, although the lease was still valid.
    Missed { name: String, why: String, at: Duration },
    /// The client gave up, or found the lock busy.
    Leaves,
    /// The attempt failed with an error. `delayed` is how long the machine may have kept the client from running.
    Fails { name: String, why: String, at: Duration, delayed: Duration, transient: bool },
    /// Something happens to a job. A run is also reported as a hold of the job's lock.
    Job(Job, JobEvent),
    /// Something happens in the election. A leadership is also reported as a hold of its lock.
    Election(ElectionEvent),
}

/// An event of a job. `slot` and `wall_time` count from the Unix epoch.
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
    /// The client has won the election.
    Leads { token: u64, address: String },
    /// The client's observer has returned a leader's token and address, or `None` if there is no leader.
    Sees { leader: Option<(u64, String)> },
}

/// Returns the current time in the form that events use.
pub(super) fn now() -> Duration {
    Moment::now().since_start()
}
