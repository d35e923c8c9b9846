//! Warns when the work of `run_within` or `#[locked]` waits for the lock that it already holds.

use std::sync::Arc;

use tracing::warn;

use crate::{
    Name,
    backend::Shares,
    engine::{Engine, LockState},
};

tokio::task_local! {
    /// The locks under which the current future runs. Unlike a task's ID, this tells the branches of a `join!` apart.
    static ENCLOSING: Vec<Arc<LockState>>;
}

/// Marks `work` as running under `lock`, and under the locks that enclose the caller.
pub(crate) fn enclose<F: Future>(lock: &Arc<LockState>, work: F) -> impl Future<Output = F::Output> + use<F> {
    let mut locks = ENCLOSING.try_with(Vec::clone).unwrap_or_default();
    locks.push(lock.clone());
    ENCLOSING.scope(locks, work)
}

/// Logs a warning if a wait for this lock cannot succeed until the caller's own work has ended.
pub(crate) fn warn_if_enclosed(engine: &Engine, name: &Name, shares: Shares) {
    let blocks = |held: &Arc<LockState>| {
        held.claim.name == *name
            && Arc::ptr_eq(&held.requests, &engine.requests)
            && [held.claim.shares, shares].contains(&Shares::ALL)
    };
    if ENCLOSING.try_with(|locks| locks.iter().any(blocks)).unwrap_or(false) {
        warn!(
            %name,
            "this work waits for a lock that it already holds, and locks are not reentrant; pass the `&Guard` to the \
             inner function, or make both functions acquire the lock through one `LockScope`"
        );
    }
}
