use std::{collections::HashMap, time::Duration};

use lock_core::{
    Name,
    backend::{Moment, Mutex},
};

/// How long a request waits for a locked row. The sessions on the server have the same lock timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Replaces [`TIMEOUT`] once some row is known to stay locked, so that blocked requests do not exhaust the engine's
/// limit on requests in flight.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_millis(20);

/// How long a locked row is remembered. The engine retries a failed request within this time.
const REMEMBER_FOR: Duration = Duration::from_secs(5);

/// Remembers which rows other transactions keep locked. The module `row_requests` explains the probes that find them.
#[derive(Debug, Default)]
pub(crate) struct LockedRows(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The last time that any row was found to have been locked for [`TIMEOUT`].
    timed_out: Option<Moment>,
    rows: HashMap<Name, Row>,
    /// When `rows` reaches this length, the entries that have not been probed recently are removed.
    prune_at: usize,
}

/// A row that the last probe found locked.
#[derive(Debug)]
struct Row {
    version: u64,
    /// When a probe first found this version.
    since: Moment,
    seen: Moment,
}

impl LockedRows {
    /// Records that a statement has timed out waiting for a row.
    pub(crate) fn timed_out(&self) {
        self.0.lock().timed_out = Some(Moment::now());
    }

    /// Returns `true` if a recent probe found this row locked. Such a row could make a whole batch fail.
    pub(crate) fn contains(&self, name: &Name) -> bool {
        self.0.lock().rows.get(name).is_some_and(|row| is_recent(row.seen, Moment::now()))
    }

    /// Returns `true` if any row has recently stayed locked for [`TIMEOUT`].
    pub(crate) fn are_known(&self) -> bool {
        self.0.lock().timed_out.is_some_and(|at| is_recent(at, Moment::now()))
    }

    /// Records the result of a probe, and returns how long the row has been locked without changing. Returns `None` if
    /// the row is free or has changed, so that the request can be sent.
    pub(crate) fn found(&self, name: &Name, locked_version: Option<u64>, now: Moment) -> Option<Duration> {
        let mut state = self.0.lock();
        let earlier = state.rows.remove(name).filter(|row| is_recent(row.seen, now));
        let version = locked_version?;
        if state.rows.len() >= state.prune_at {
            state.rows.retain(|_, row| is_recent(row.seen, now));
            state.prune_at = 2 * state.rows.len();
        }
        let has_changed = earlier.as_ref().is_some_and(|row| row.version != version);
        let since = earlier.filter(|_| !has_changed).map_or(now, |row| row.since);
        state.rows.insert(name.clone(), Row { version, since, seen: now });
        let locked_for = now.saturating_since(since);
        if locked_for >= TIMEOUT {
            state.timed_out = Some(now);
        }
        (!has_changed).then_some(locked_for)
    }
}

fn is_recent(at: Moment, now: Moment) -> bool {
    now.saturating_since(at) < REMEMBER_FOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_row_that_does_not_change_holds_requests_back() {
        let (rows, name, start) = (LockedRows::default(), Name::new("a").unwrap(), Moment::now());
        let found = |version, after| rows.found(&name, version, start + after);
        assert_eq!(found(Some(1), Duration::ZERO), Some(Duration::ZERO));
        assert_eq!(found(Some(2), TIMEOUT), None, "it is busy");
        assert_eq!(found(Some(2), TIMEOUT + SHORT_TIMEOUT), Some(SHORT_TIMEOUT));
        assert!(!rows.are_known());
        assert_eq!(found(Some(2), 2 * TIMEOUT), Some(TIMEOUT));
        assert!(rows.0.lock().timed_out.is_some());
        assert_eq!(found(Some(2), 2 * TIMEOUT + REMEMBER_FOR), Some(Duration::ZERO), "it may have been free");
        assert_eq!(found(None, 2 * TIMEOUT + REMEMBER_FOR), None);
        assert!(!rows.contains(&name));
    }
}
