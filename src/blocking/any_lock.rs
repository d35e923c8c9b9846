use std::time::Duration;

use super::{Guard, Lock, Locks};
use crate::{Result, recipes};

/// A pool of locks from which you acquire whichever is free. See [`Locks::lock_any`].
#[derive(Clone, Debug)]
#[must_use = "a pool protects nothing until you acquire one of its locks"]
pub struct AnyLock {
    any: recipes::AnyLock,
    locks: Locks,
}

impl Locks {
    /// Returns a pool of locks from which you acquire whichever is free. See [`crate::Locks::lock_any`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::Locks::lock_any`].
    pub fn lock_any<N: AsRef<str>>(&self, names: impl IntoIterator<Item = N>) -> Result<AnyLock> {
        Ok(AnyLock { any: self.locks.lock_any(names)?, locks: self.clone() })
    }
}

impl AnyLock {
    /// Returns the locks to choose from. See [`crate::recipes::AnyLock::choices`].
    #[must_use]
    pub fn choices(&self) -> Vec<Lock> {
        self.any.choices().iter().map(|lock| Lock::new(lock.clone(), &self.locks)).collect()
    }

    /// Returns this pool with a different ttl. See [`crate::recipes::AnyLock::with_ttl`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::AnyLock::with_ttl`].
    pub fn with_ttl(self, ttl: Duration) -> Result<Self> {
        Ok(Self { any: self.any.with_ttl(ttl)?, locks: self.locks })
    }

    /// Waits until one of the locks is acquired. See [`crate::recipes::AnyLock::acquire`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::AnyLock::acquire`].
    pub fn acquire(&self) -> Result<Guard> {
        Ok(Guard::new(self.locks.block_on(self.any.acquire())?, &self.locks))
    }

    /// Waits up to `timeout` for one of the locks. See [`crate::recipes::AnyLock::acquire_within`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::AnyLock::acquire_within`].
    pub fn acquire_within(&self, timeout: Duration) -> Result<Guard> {
        Ok(Guard::new(self.locks.block_on(self.any.acquire_within(timeout))?, &self.locks))
    }

    /// Tries each lock without waiting. See [`crate::recipes::AnyLock::try_acquire`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::AnyLock::try_acquire`].
    pub fn try_acquire(&self) -> Result<Guard> {
        self.acquire_within(Duration::ZERO)
    }
}
