use std::cell::Cell;

thread_local! {
    static IS_DONE: Cell<bool> = const { Cell::new(false) };
}

/// Reports that one of a request's several round trips has completed. This restarts the request's timeout, up to seven
/// times per request.
///
/// Otherwise, a request with several round trips could always time out on a slow but healthy server. Call this function
/// from the request's own future. It has no effect in another task.
pub fn round_trip_done() {
    IS_DONE.set(true);
}

/// How many round trips of one request get a timeout of their own.
pub(crate) const MAX_ROUND_TRIPS: u32 = 8;

/// Calls `poll`, and returns its result and whether it called [`round_trip_done`].
pub(crate) fn watch_round_trips<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    IS_DONE.set(false);
    (poll(), IS_DONE.take())
}
