use std::{ops::Deref, sync::Arc, time::Duration};

use super::{
    Locks,
    held::{Held, Holder},
};
use crate::{Result, recipes};

/// A scope in which locks are reentrant, so that several parts of one request or job can acquire the same lock. See
/// [`recipes::LockScope`].
#[derive(Clone, Debug)]
pub struct LockScope {
    scope: recipes::LockScope,
    locks: Locks,
}

/// A guard for a lock that a [`LockScope`] holds. Dropping the lock's last guard releases it and waits for the server's
/// answer.
#[derive(Debug)]
#[must_use = "dropping the last guard releases its lock immediately"]
pub struct ScopedGuard(Held<Arc<crate::Guard>>);

impl Locks {
    /// Returns a scope in which the holder of a lock can acquire it again. See [`crate::Locks::scope`].
    #[must_use]
    pub fn scope(&self) -> LockScope {
        LockScope { scope: self.locks.scope(), locks: self.clone() }
    }
}

impl LockScope {
    /// Returns the scope's guard of this lock. If there is none, waits until the lock is acquired. See
    /// [`crate::recipes::LockScope::acquire`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::LockScope::acquire`].
    pub fn acquire(&self, name: impl AsRef<str>) -> Result<ScopedGuard> {
        let guard = self.locks.block_on(self.scope.acquire(name.as_ref()))?;
        Ok(ScopedGuard(Held::new(guard, &self.locks)))
    }
}

impl Deref for ScopedGuard {
    type Target = crate::Guard;

    fn deref(&self) -> &crate::Guard {
        &self.0
    }
}

impl Holder for Arc<crate::Guard> {
    fn lease(&self) -> Duration {
        (**self).lease()
    }

    async fn end(self) {
        if let Some(guard) = Self::into_inner(self) {
            guard.end().await;
        }
    }
}
