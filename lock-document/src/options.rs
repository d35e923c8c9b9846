use std::time::Duration;

use lock_core::{
    backend::lease_in,
    guarantees::{Fairness, Guarantees, Takeover},
};

/// What a [`DocumentBackend`](crate::DocumentBackend) must know about its store.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreOptions {
    /// Maximum difference between the clocks of the store's servers. A lock stays taken this much longer. Default: 1 s.
    pub skew: Duration,
    /// The unit to which the server rounds its times down. Leases are rounded up to it. Default: 1 s; at least 1 ms.
    pub resolution: Duration,
    /// How often a waiter reads the document on average if it cannot watch it. Default: 1 s.
    ///
    /// polylock asks sooner if the holder's lease ends, and at least every third of the waiter's ttl or every 2 s,
    /// whichever is longer.
    pub poll_interval: Duration,
    /// For how long after a release the next acquire of this process may skip its read. Default: zero.
    ///
    /// Such a grant has the last token plus one, without a floor. So this may be long only if the version of a document
    /// never comes back, and a write to a missing one is always refused.
    pub reuse_for: Duration,
    /// How far the time that the store reports may be behind. A lock can stay taken this much longer. Default: zero.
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
        // A waiter knows the server's time only to one unit, so it may ask that much too late.
        guarantees.expiry_lag = self.tolerance().saturating_add(self.unit()).saturating_add(self.clock_lag);
        guarantees.fairness = Fairness::None;
        guarantees.records = true;
        guarantees.record_wakeup = guarantees.wakeup;
        guarantees.inspection = true;
        guarantees.shares = false;
        guarantees
    }

    /// The lease that a claim gets: whole units, and no more seconds than fit an `i32`.
    pub(crate) fn lease(&self, asked: Duration) -> Duration {
        const LONGEST: Duration = Duration::from_secs(i32::MAX as u64);
        self.round_up(asked).min(LONGEST)
    }

    /// By how much the difference of two times of the server may exceed the time that has really passed.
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
