//! Warns when the work of `run_within` or `#[locked]` waits for the lock that it already holds.

use std::sync::Arc;

use tracing::warn;

use crate::{
    Name,
    backend::Shares,
    engine::{Engine, LockState},
};

tokio::task_local! {
    /// Unlike a task's ID, a task-local value tells the branches of a `join!` apart.
    static ENCLOSING: Enclosing;
}

/// The locks under which some work runs.
#[derive(Clone, Default)]
pub(crate) struct Enclosing(Arc<[Arc<LockState>]>);

impl Enclosing {
    /// Returns the locks that enclose the caller, together with `lock`.
    pub(crate) fn and(lock: &Arc<LockState>) -> Self {
        let outer = ENCLOSING.try_with(Self::clone).unwrap_or_default();
        Self(outer.0.iter().chain([lock]).cloned().collect())
    }

    pub(crate) fn enter<T>(&self, poll: impl FnOnce() -> T) -> T {
        ENCLOSING.sync_scope(self.clone(), poll)
    }
}

/// Logs a warning if a wait for this lock cannot succeed until the caller's own work has ended.
pub(crate) fn warn_if_enclosed(engine: &Engine, name: &Name, shares: Shares) {
    let blocks = |held: &Arc<LockState>| {
        held.claim.name == *name
            && Arc::ptr_eq(&held.requests, &engine.requests)
            && [held.claim.shares, shares].contains(&Shares::ALL)
    };
    if ENCLOSING.try_with(|locks| locks.0.iter().any(blocks)).unwrap_or(false) {
        warn!(
            %name,
            "this work waits for a lock that it already holds, and locks are not reentrant; pass the `&Guard` to the \
             inner function, or make both functions acquire the lock through one `LockScope`"
        );
    }
}
