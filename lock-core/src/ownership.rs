use std::{ops::Deref, sync::Arc};

use crate::{
    Ended, Result,
    engine::{HeldLock, LockState},
};

/// The part that a guard has in its lock.
pub(crate) enum Ownership {
    /// The lock is released with this guard.
    Own(HeldLock),
    /// The lock is released with the last of a scope's guards.
    InScope(Arc<HeldLock>),
    /// Another guard releases the lock, whether this one still exists or not.
    #[cfg_attr(not(feature = "schedule"), allow(dead_code, reason = "only a repeating job lends its lock"))]
    View(Arc<LockState>),
}

impl Ownership {
    pub(crate) fn state(&self) -> &Arc<LockState> {
        match self {
            Self::Own(lock) => lock.state(),
            Self::InScope(lock) => lock.state(),
            Self::View(state) => state,
        }
    }

    /// Gives up this part, and releases the lock if it was the last one. Returns whether the lock was lost before.
    pub(crate) async fn release(self) -> Result<Ended> {
        let (state, last) = match self {
            Self::Own(lock) => return lock.release().await,
            Self::InScope(lock) => (lock.state().clone(), Arc::into_inner(lock)),
            Self::View(state) => (state, None),
        };
        match last {
            Some(lock) => lock.release().await,
            None => Ok(state.ended().unwrap_or(Ended::Released)),
        }
    }
}

impl Deref for Ownership {
    type Target = LockState;

    fn deref(&self) -> &LockState {
        self.state()
    }
}
