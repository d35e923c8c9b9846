use std::time::Duration;

use lock_core::backend::Moment;

/// The process of a server in a quorum.
#[derive(Debug)]
pub(crate) struct ServerProcess {
    /// A random ID that changes whenever the server restarts.
    pub(crate) run_id: String,
    /// A lower bound of the server's uptime, and the moment at which it was read.
    pub(super) uptime: (Duration, Moment),
    pub(crate) keeps_data: bool,
}

impl ServerProcess {
    /// Returns the time until all leases that the server may have forgotten in a restart have expired, or `None` if
    /// there can be no such leases. `lease` is the longest lease that any client uses.
    pub(crate) fn may_have_forgotten(&self, lease: Duration) -> Option<Duration> {
        let (uptime, read) = self.uptime;
        let left = lease.checked_sub(uptime + Moment::now().saturating_since(read));
        left.filter(|left| !self.keeps_data && !left.is_zero())
    }
}
