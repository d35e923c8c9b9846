//! Restarts the caller's timeout after each round trip of a request.
//!
//! Only the caller's own future can restart that timeout. Requests run in separate tasks, so they report their round
//! trips to the caller through a task-local `Notify`.

use std::{pin::pin, sync::Arc};

use lock_core::backend;
use tokio::sync::Notify;

tokio::task_local! {
    /// Tells the caller of this task's request about a round trip.
    static CALLER: Option<Arc<Notify>>;
}

/// Waits for the answer to a request that `begin` starts in another task, and gives each of its round trips a timeout
/// of its own.
///
/// # Errors
///
/// Returns the request's output unchanged, including any error.
///
/// # Cancel safety
///
/// This function is cancel safe if the future that `begin` returns is cancel safe.
pub async fn with_round_trips<F: Future + Send>(begin: impl FnOnce() -> F + Send) -> F::Output {
    let caller = Arc::new(Notify::new());
    let mut answer = pin!(CALLER.sync_scope(Some(caller.clone()), begin));
    loop {
        tokio::select! {
            biased;
            answer = &mut answer => return answer,
            () = caller.notified() => backend::round_trip_done(),
        }
    }
}

/// Makes a future report its round trips to the current caller, even if the future moves to another task.
pub(crate) fn for_caller<F: Future>(request: F) -> impl Future<Output = F::Output> {
    CALLER.scope(caller(), request)
}

/// Like [`backend::round_trip_done`], but also works inside a request that [`start`](crate::start) has spawned.
pub fn round_trip_done() {
    caller().map_or_else(backend::round_trip_done, |caller| caller.notify_one());
}

fn caller() -> Option<Arc<Notify>> {
    CALLER.try_with(Clone::clone).ok().flatten()
}
