use std::time::Duration;

use lock_core::{
    backend::lease_in,
    guarantees::{Fairness, Guarantees, Takeover},
};

/// Describes a store's timing and guarantees to a [`DocumentBackend`](crate::DocumentBackend).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreOptions {
    /// Maximum difference between the clocks of the store's servers. A lock stays taken this much longer. Default: 1 s.
    pub skew: Duration,
    /// The unit to which the server rounds its times down. Leases are rounded up to it. Default: 1 s; at least 1 ms.
    pub resolution: Duration,
    /// The average time between the reads of a waiter that cannot watch the document. Default: 1 s.
    ///
    /// polylock asks sooner if the holder's lease ends, and at least every third of the waiter's ttl or every 2 s,
    /// whichever is longer.
    pub poll_interval: Duration,
    /// For how long after a release the same process may acquire the lock again without first reading the document.
    /// Default: zero.
    ///
    /// This saves a request, but the grant gets the last token plus one and ignores the [token
    /// floor](crate::Snapshot::token_floor). Set a long time only if your server never reuses a version, and always
    /// refuses to replace a missing document.
    pub reuse_for: Duration,
    /// How far the time that the store reports may lag behind the server's clock. A lock can stay taken this much
    /// longer. Default: zero.
    pub clock_lag: Duration,
    declared: Guarantees,
}

impl StoreOptions {
    /// Creates the default options. In `guarantees`, you only need to set the name, the scope, the faults and `wakeup`.
    #[must_use]
    pub const fn new(guarantees: Guarantees) -> Self {
        let second = Duration::from_secs(1);
        Self {
            skew: second,
            resolution: second,
            poll_interval: second,
            reuse_for: Duration::ZERO,
            clock_lag: Duration::ZERO,
            declared: guarantees,
        }
    }

    /// Returns the store's declared guarantees, plus those that follow from the protocol and these options.
    #[must_use]
    pub fn guarantees(&self) -> Guarantees {
        let mut guarantees = self.declared;
        guarantees.takeover = Takeover::AfterLease;
        // The server's time is rounded to the resolution, so a waiter may retry up to one unit too late.
        guarantees.expiry_lag = self.tolerance().saturating_add(self.unit()).saturating_add(self.clock_lag);
        guarantees.fairness = Fairness::None;
        guarantees.records = true;
        guarantees.record_wakeup = guarantees.wakeup;
        guarantees.inspection = true;
        guarantees.shares = false;
        guarantees
    }

    /// Rounds the requested lease up to the resolution, and limits it to `i32::MAX` seconds.
    pub(crate) fn lease(&self, asked: Duration) -> Duration {
        const LONGEST: Duration = Duration::from_secs(i32::MAX as u64);
        self.round_up(asked).min(LONGEST)
    }

    /// Returns how much the difference between two server timestamps may overstate the time that really passed.
    pub(crate) fn tolerance(&self) -> Duration {
        self.round_up(self.unit().saturating_add(self.skew))
    }

    /// Rounds down to whole units, as the server does with its times.
    pub(crate) fn round_down(&self, length: Duration) -> Duration {
        let rest = length.as_nanos() % self.unit().as_nanos();
        length - Duration::new((rest / 1_000_000_000) as u64, (rest % 1_000_000_000) as u32)
    }

    fn unit(&self) -> Duration {
        Duration::from_millis(lease_in(self.resolution, Duration::from_millis(1)))
    }

    fn round_up(&self, length: Duration) -> Duration {
        let unit = lease_in(self.resolution, Duration::from_millis(1));
        Duration::from_millis(lease_in(length, self.unit()).saturating_mul(unit))
    }
}
