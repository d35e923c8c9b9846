use std::cell::Cell;

thread_local! {
    static IS_DONE: Cell<bool> = const { Cell::new(false) };
}

/// Reports that one of a request's several round trips has completed. This restarts the request's timeout, up to seven
/// times per request.
///
/// Without this, a server that answers everything, but slowly, would never answer such a request in time. Call it in
/// the future of the request, not in another task.
pub fn round_trip_done() {
    IS_DONE.set(true);
}

/// How many round trips of one request get a timeout of their own.
pub(crate) const MAX_ROUND_TRIPS: u32 = 8;

/// Runs one poll of a request. Also returns `true` if it has called [`round_trip_done`].
pub(crate) fn watch_round_trips<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    IS_DONE.set(false);
    (poll(), IS_DONE.take())
}
