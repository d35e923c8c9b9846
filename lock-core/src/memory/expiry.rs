//! Decides when a claim expires. Some clients of a store may use paused time while others use real time.

use std::time::Duration;

use tokio::{runtime::Handle, sync::watch};

use crate::backend::{Clock, Lease, Moment, PausedClock, is_time_paused};

/// A lease, together with the clock that measures it.
///
/// A lease on paused time is pinned: it lasts until its client releases the claim or its test ends. Otherwise
/// `tokio::time::advance` would jump over the renewals and take the lock from a healthy holder.
#[derive(Clone)]
pub(super) struct Expiry {
    pub(super) lease: Lease,
    /// The client's paused clock, or `None` if the client follows the store's clock.
    paused: Option<PausedTime>,
}

/// The time of a runtime that a test has paused.
#[derive(Clone)]
pub(super) struct PausedTime {
    pub(super) clock: PausedClock,
    /// This channel closes when the runtime shuts down.
    running: watch::Receiver<()>,
}

impl Expiry {
    /// Starts a lease. `now` is the time of the store's clock.
    pub(super) fn after(length: Duration, now: Moment, paused: Option<&PausedTime>) -> Self {
        let since = paused.map_or(now, |paused| paused.clock.now());
        Self { lease: Lease { since, length, is_pinned: paused.is_some() }, paused: paused.cloned() }
    }

    /// Returns what is left of the lease. `now` is the time of the store's clock.
    pub(super) fn remaining(&self, now: Moment) -> Duration {
        match &self.paused {
            None => self.lease.end().saturating_since(now),
            // Treat the lease as expired. Its test has ended, so its clock stands still and nothing will release the
            // claim.
            Some(paused) if paused.running.has_changed().is_err() => Duration::ZERO,
            Some(_) => self.lease.length,
        }
    }

    pub(super) fn is_after(&self, now: Moment) -> bool {
        !self.remaining(now).is_zero()
    }
}

impl PausedTime {
    /// Returns the current runtime's time if it is paused, and `None` otherwise.
    pub(super) fn current() -> Option<Self> {
        let runtime = Handle::try_current().ok().filter(|_| is_time_paused())?;
        let (sender, running) = watch::channel(());
        runtime.spawn(async move { sender.closed().await });
        Some(Self { clock: PausedClock::new(), running })
    }
}
