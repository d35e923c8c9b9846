use std::{cell::Cell, time::Duration};

use crate::backend::Moment;

thread_local! {
    static IS_DONE: Cell<bool> = const { Cell::new(false) };
    static TIMEOUT_AT: Cell<Option<Moment>> = const { Cell::new(None) };
}

/// Reports that one of a request's several round trips has completed. This restarts the request's timeout, up to seven
/// times per request.
///
/// Otherwise, a request with several round trips could always time out on a slow but healthy server. Call this function
/// from the request's own future. It has no effect in another task.
pub fn round_trip_done() {
    IS_DONE.set(true);
}

/// Returns how long the current round trip may still take, so that a backend can decide whether a retry fits into it.
///
/// Returns `None` if the caller is not a request of the engine, or has not waited for anything yet.
#[must_use]
pub fn round_trip_time_left() -> Option<Duration> {
    TIMEOUT_AT.get().map(|at| at.saturating_since(Moment::now()))
}

/// How many round trips of one request get a timeout of their own.
pub(crate) const MAX_ROUND_TRIPS: u32 = 8;

/// Calls `poll`, and returns its result and whether it called [`round_trip_done`].
pub(crate) fn watch_round_trips<T>(timeout_at: Option<Moment>, poll: impl FnOnce() -> T) -> (T, bool) {
    IS_DONE.set(false);
    let outer = TIMEOUT_AT.replace(timeout_at);
    let result = poll();
    TIMEOUT_AT.set(outer);
    (result, IS_DONE.take())
}
