use std::fmt;

/// How a guard stopped holding its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Ended {
    /// The guard was released or dropped.
    Released,
    /// The lock was lost.
    Lost(Loss),
}

/// Why a lock was lost. A lost lock never comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// No renewal was confirmed before the lease ended.
    ///
    /// The server keeps the lock for an additional [grace period](crate::Options::grace), so that your work can stop
    /// before another process gets the lock.
    Expired,
    /// The server no longer has the lock: it was deleted, or lost with the server's data.
    Revoked,
    /// Someone asked the holder to release the lock, with [`Lock::evict`](crate::Lock::evict) or
    /// `polylock release --force`. Nobody else gets the lock until the guard is dropped or the lease ends.
    Evicted,
    /// The lock reached its [`max_hold`](crate::Options::max_hold) limit.
    MaxHold,
    /// [`Locks::close`](crate::Locks::close) was called.
    Closed,
    /// The runtime that was renewing the lock has shut down.
    RuntimeGone,
}

impl Ended {
    /// Returns the loss that a guard must report if its lock has ended while it is still in use. Such a lock was
    /// released only if the guard is an `Attempt` that has outlived its run.
    pub(crate) fn for_a_guard_in_use(self) -> Loss {
        match self {
            Self::Lost(loss) => loss,
            Self::Released => Loss::Revoked,
        }
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Released => f.write_str("the lock was released"),
            Self::Lost(loss) => write!(f, "the lock was lost: {loss}"),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "no renewal was confirmed before its lease ended",
            Self::Revoked => "the server no longer has it",
            Self::Evicted => "somebody asked its holder to release it",
            Self::MaxHold => "it was held for as long as `max_hold` allows",
            Self::Closed => "the locks were closed",
            Self::RuntimeGone => "the runtime that renewed it has shut down",
        })
    }
}

impl std::error::Error for Loss {}
