use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use lock_core::backend::{Moment, Mutex};

/// A connection is unresponsive if it has not answered anything for this long, and requests on it were given
/// up. This is longer than any round trip over which locks make sense, and short enough that a renewal still
/// fits on a new connection.
pub(super) const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(250);

/// After this time without an answer, a connection is tested before it is used. TCP keepalives are not enough, because a
/// proxy acknowledges them even if it has forgotten the connection.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(30);

/// Not a number of answers.
const NEVER: u64 = u64::MAX;

/// Finds out whether a connection still answers, from the requests that were given up.
#[derive(Debug)]
pub(crate) struct Responsiveness {
    /// How many requests were answered.
    answers: AtomicU64,
    /// When the oldest request was sent that was given up since the last answer, and the number of answers
    /// then.
    given_up: Mutex<Option<(u64, Moment)>>,
    /// The number of answers when the connection became unresponsive. With the next answer it recovers.
    unresponsive_at: AtomicU64,
    opened: Moment,
    /// When the last answered request was sent, in seconds since `opened`.
    last_used: AtomicU64,
}

/// A request that is under way. Dropping it without an answer means that the request was given up.
#[derive(Debug)]
pub(crate) struct PendingRequest<'a> {
    responsiveness: &'a Responsiveness,
    sent: Moment,
    answers_before: u64,
}

impl Responsiveness {
    pub(crate) fn new() -> Self {
        Self {
            answers: AtomicU64::new(0),
            given_up: Mutex::new(None),
            unresponsive_at: AtomicU64::new(NEVER),
            opened: Moment::now(),
            last_used: AtomicU64::new(0),
        }
    }

    pub(crate) fn request(&self, sent: Moment) -> PendingRequest<'_> {
        PendingRequest { responsiveness: self, sent, answers_before: self.answers.load(Relaxed) }
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.answers.load(Relaxed) > 0
    }

    pub(crate) fn is_responsive(&self) -> bool {
        self.unresponsive_at.load(Relaxed) != self.answers.load(Relaxed) && !self.is_idle()
    }

    pub(crate) fn is_idle(&self) -> bool {
        Moment::now().saturating_since(self.opened).as_secs()
            > self.last_used.load(Relaxed) + IDLE_AFTER.as_secs()
    }

    /// One request that was given up means nothing: its caller may have lost interest.
    fn record_given_up(&self, sent: Moment, answers_before: u64) {
        let answers = self.answers.load(Relaxed);
        if answers != answers_before {
            return;
        }
        let mut given_up = self.given_up.lock();
        let since = match *given_up {
            Some((count, since)) if count == answers => since.min(sent),
            _ => sent,
        };
        *given_up = Some((answers, since));
        if Moment::now().saturating_since(since) >= UNRESPONSIVE_AFTER {
            self.unresponsive_at.store(answers, Relaxed);
        }
    }
}

impl PendingRequest<'_> {
    pub(crate) fn answered(self) {
        let Responsiveness { answers, opened, last_used, .. } = self.responsiveness;
        answers.fetch_add(1, Relaxed);
        last_used.store(self.sent.saturating_since(*opened).as_secs(), Relaxed);
        self.failed();
    }

    /// The request failed together with its connection.
    pub(crate) fn failed(self) {
        std::mem::forget(self);
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.responsiveness.record_given_up(self.sent, self.answers_before);
    }
}
