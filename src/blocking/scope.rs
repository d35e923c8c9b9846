use super::{Guard, Lock, Locks};
use crate::{Result, recipes};

/// A scope in which locks are reentrant, so that several parts of one request or job can acquire the same lock. See
/// [`recipes::LockScope`].
#[derive(Clone, Debug)]
pub struct LockScope {
    scope: recipes::LockScope,
    locks: Locks,
}

impl Locks {
    /// Returns a scope in which the holder of a lock can acquire it again. See [`crate::Locks::scope`].
    #[must_use]
    pub fn scope(&self) -> LockScope {
        LockScope { scope: self.locks.scope(), locks: self.clone() }
    }
}

impl LockScope {
    /// Returns the lock with this name, which is reentrant within this scope. See [`recipes::LockScope::lock`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`recipes::LockScope::lock`].
    pub fn lock(&self, name: impl AsRef<str>) -> Result<Lock> {
        Ok(Lock::new(self.scope.lock(name)?, &self.locks))
    }

    /// Acquires the [`lock`](Self::lock) with this name, waiting for as long as it is busy.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`recipes::LockScope::acquire`].
    pub fn acquire(&self, name: impl AsRef<str>) -> Result<Guard> {
        self.lock(name)?.acquire()
    }
}
