use std::time::Duration;

use super::{
    Locks,
    held::{Held, Holder},
};
use crate::{Result, recipes};

/// Several locks that are acquired together. See [`Locks::lock_all`].
#[derive(Clone, Debug)]
#[must_use = "a set protects nothing until you acquire it"]
pub struct LockSet {
    set: recipes::LockSet,
    locks: Locks,
}

/// The guards of several held locks. Dropping the set releases the locks, and waits for the server's answers.
#[derive(Debug)]
#[must_use = "dropping the guards releases their locks immediately"]
pub struct GuardSet(Held<recipes::GuardSet>);

impl Locks {
    /// Returns several locks that are acquired together. See [`crate::Locks::lock_all`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::Locks::lock_all`].
    pub fn lock_all<N: AsRef<str>>(&self, names: impl IntoIterator<Item = N>) -> Result<LockSet> {
        Ok(LockSet { set: self.locks.lock_all(names)?, locks: self.clone() })
    }
}

impl LockSet {
    /// Returns this set with a different ttl for all its locks.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::LockSet::with_ttl`].
    pub fn with_ttl(self, ttl: Duration) -> Result<Self> {
        Ok(Self { set: self.set.with_ttl(ttl)?, locks: self.locks })
    }

    /// Waits until all locks are acquired. See [`crate::recipes::LockSet::acquire`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::LockSet::acquire`].
    pub fn acquire(&self) -> Result<GuardSet> {
        Ok(GuardSet(Held::new(self.locks.block_on(self.set.acquire())?, &self.locks)))
    }

    /// Waits up to `timeout` for all locks. See [`crate::recipes::LockSet::acquire_within`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::LockSet::acquire_within`].
    pub fn acquire_within(&self, timeout: Duration) -> Result<GuardSet> {
        Ok(GuardSet(Held::new(self.locks.block_on(self.set.acquire_within(timeout))?, &self.locks)))
    }

    /// Tries to acquire all locks without waiting. See [`crate::recipes::LockSet::try_acquire`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::LockSet::try_acquire`].
    pub fn try_acquire(&self) -> Result<GuardSet> {
        Ok(GuardSet(Held::new(self.locks.block_on(self.set.try_acquire())?, &self.locks)))
    }
}

impl GuardSet {
    /// Returns the guards, sorted by the names of their locks.
    pub fn guards(&self) -> &[crate::Guard] {
        self.0.guards()
    }

    /// Releases all locks and waits for the server's answers. See [`crate::recipes::GuardSet::release`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::GuardSet::release`].
    pub fn release(self) -> Result<()> {
        self.0.finish(|guards, locks| locks.block_on(guards.release()))
    }
}

impl Holder for recipes::GuardSet {
    fn lease(&self) -> Duration {
        self.guards().iter().map(Holder::lease).max().unwrap_or_default()
    }

    async fn end(self) {
        lock_core::__private::release_all_or_warn(self).await;
    }
}
