//! The words in which a scenario is written.

use std::fmt;

use lock_core::backend::Shares;

/// What a party does, and which answer it must get.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// Asks once, and gets the lock with a new token. A holder that asks again keeps its token.
    Acquires(Party),
    /// Asks without joining the queue, and finds the lock busy.
    IsRefused(Party),
    /// Finds the lock busy, and joins the queue.
    Waits(Party),
    /// Gets no grant from its notification, and finds the lock busy again.
    StillWaits(Party),
    /// Keeps asking for longer than its lease, and always finds the lock busy.
    WaitsBeyondItsLease(Party),
    /// Gets the lock, although it asks again only when the backend tells it to.
    IsWoken(Party),
    /// Gets the lock by asking again.
    Follows(Party),
    /// Renews, and is told `Kept`, or `Evicted` if it was evicted.
    Renews(Party),
    /// Renews, and is told `Lost`. That answer is final, so a waiter then leaves.
    CannotRenew(Party),
    /// Releases its claim, and is told whether the claim existed.
    Releases(Party),
    /// Is evicted by another client.
    IsEvicted(Party),
    /// Lets two fifths of its lease pass.
    Idles(Party),
    /// Sends nothing until its lease has certainly ended. Shortly before that, a holder must still exclude a rival.
    /// For a party that has left, this shows that its lease has not passed to another claim.
    Expires(Party),
}

impl Step {
    pub(super) fn party(self) -> Party {
        match self {
            Self::Acquires(party)
            | Self::IsRefused(party)
            | Self::Waits(party)
            | Self::StillWaits(party)
            | Self::WaitsBeyondItsLease(party)
            | Self::IsWoken(party)
            | Self::Follows(party)
            | Self::Renews(party)
            | Self::CannotRenew(party)
            | Self::Releases(party)
            | Self::IsEvicted(party)
            | Self::Idles(party)
            | Self::Expires(party) => party,
        }
    }
}

/// A claim in a scenario. Its lease outlasts the scenario, unless it is [short-lived](Self::short_lived).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Party {
    pub(super) name: &'static str,
    pub(super) shares: Shares,
    pub(super) is_short_lived: bool,
}

impl Party {
    /// Gives the party a lease that can [expire](Step::Expires) during the scenario.
    pub(crate) fn short_lived(self) -> Self {
        Self { is_short_lived: true, ..self }
    }
}

impl fmt::Debug for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Returns a party that wants the lock for itself.
pub(crate) fn writer(name: &'static str) -> Party {
    Party { name, shares: Shares::ALL, is_short_lived: false }
}

pub(crate) fn reader(name: &'static str) -> Party {
    Party { shares: Shares::ONE, ..writer(name) }
}

/// Returns a party that wants one of a semaphore's two permits, which fill the lock exactly.
pub(crate) fn permit(name: &'static str) -> Party {
    Party {
        shares: Shares::permit_of(2).unwrap_or_else(|| unreachable!("two permits are allowed")),
        ..writer(name)
    }
}
