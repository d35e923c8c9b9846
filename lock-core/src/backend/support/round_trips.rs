use std::cell::Cell;

use crate::backend::Moment;

thread_local! {
    static IS_DONE: Cell<bool> = const { Cell::new(false) };
    static RETRIES: Cell<Retries> = const { Cell::new(Retries { until: None, by_engine: false }) };
}

/// Reports that one of a request's several round trips has completed. This restarts the request's timeout, up to seven
/// times per request.
///
/// Otherwise, a request with several round trips could always time out on a slow but healthy server. Call this function
/// from the request's own future. It has no effect in another task.
pub fn round_trip_done() {
    IS_DONE.set(true);
}

/// What a backend must know before it pauses to repeat a request that the server has throttled.
#[derive(Clone, Copy, Debug)]
pub struct Retries {
    /// When the round trip times out. This is `None` outside the engine, and before the request has waited for anything.
    pub until: Option<Moment>,
    /// Whether the engine repeats the request itself. It knows how long a holder's lease or a waiter's deadline can wait.
    pub by_engine: bool,
}

impl Retries {
    /// Returns the rule for the request that is being polled.
    #[must_use]
    pub fn current() -> Self {
        RETRIES.get()
    }
}

/// How many round trips of one request get a timeout of their own.
pub(crate) const MAX_ROUND_TRIPS: u32 = 8;

/// Calls `poll`, and returns its result and whether it called [`round_trip_done`].
pub(crate) fn watch_round_trips<T>(retries: Retries, poll: impl FnOnce() -> T) -> (T, bool) {
    IS_DONE.set(false);
    let outer = RETRIES.replace(retries);
    let result = poll();
    RETRIES.set(outer);
    (result, IS_DONE.take())
}
