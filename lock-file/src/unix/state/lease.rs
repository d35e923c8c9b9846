use std::time::Duration;

use lock_core::backend::Moment;
use serde::{Deserialize, Serialize};

/// An upper bound for the difference between the boot clock's readings on two CPUs.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// The lease of a claim, or of all holders of a shared lock. It also ends when its process dies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) token: u64,
    /// The liveness file of the process that sent the last `acquire` or `renew`.
    pub(crate) process: String,
    /// The beginning and the end of the lease, in nanoseconds on the boot clock. Both are 0 after a release. The
    /// beginning is also 0 if it is unknown.
    pub(crate) since: u64,
    pub(crate) until: u64,
    /// Whether the holder was told to release the lock.
    #[serde(default)]
    pub(crate) evicted: bool,
}

impl Lease {
    pub(crate) fn new(token: u64, process: &str, lease: lock_core::backend::Lease) -> Self {
        let nanos = |moment: Moment| u64::try_from(moment.since_start().as_nanos()).unwrap_or(u64::MAX);
        let (since, until) = (nanos(lease.since), nanos(lease.end()));
        Self { token, process: process.into(), since, until, evicted: false }
    }

    /// Gives the lease to this process, with a new beginning and end.
    pub(crate) fn renew(&mut self, process: &str, lease: lock_core::backend::Lease) {
        *self = Self { evicted: self.evicted, ..Self::new(self.token, process, lease) };
    }

    pub(crate) fn released(token: u64) -> Self {
        Self { token, process: String::new(), since: 0, until: 0, evicted: false }
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.until().saturating_since(Moment::now())
    }

    fn until(&self) -> Moment {
        Moment::from_start(Duration::from_nanos(self.until))
    }

    /// Returns `true` if the lease has ended. A lease that begins in the future has ended too, because it was written
    /// before a reboot reset the boot clock.
    pub(crate) fn is_over(&self, now: Moment) -> bool {
        self.until() <= now || Moment::from_start(Duration::from_nanos(self.since)) > now + CLOCK_TOLERANCE
    }
}
