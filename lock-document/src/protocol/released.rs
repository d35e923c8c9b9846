//! Lets an acquire skip its read if this process was the last to use the lock.

use std::time::Duration;

use lock_core::{
    Name,
    backend::{Claim, Moment, round_trip_done},
};

use super::{Protocol, State};
use crate::{Document, Version};

/// The maximum number of locks whose last release is remembered. Each entry holds a whole document.
pub(crate) const MAX_RELEASED: usize = 256;

/// The longest pause before an acquire that skips its read. Beyond this, reading is probably faster than pausing.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The last release of a lock by this process.
#[derive(Debug)]
pub(crate) struct Released {
    version: Version,
    /// The document that the release wrote, or `None` once an acquire has used it.
    document: Option<Document>,
    sent: Moment,
    answered: Moment,
    /// Whether the last read showed a write by another client. If so, a write without a read would usually conflict.
    has_rivals: bool,
}

impl Protocol {
    /// Notes that a release has just been answered.
    pub(crate) fn note_release(&self, version: Version, document: Document, sent: Moment) {
        if self.options.reuse_for.is_zero() {
            return;
        }
        let (name, answered) = (document.name.clone(), self.clock.now());
        let has_rivals = self.released.remove(&name).is_some_and(|earlier| earlier.has_rivals);
        self.released.add(&name, Released { version, document: Some(document), sent, answered, has_rivals });
    }

    /// Notes which version an acquire has read.
    pub(crate) fn note_read(&self, name: &Name, version: &Version) {
        self.released.with(name, |last| last.has_rivals = last.version != *version);
    }

    /// Returns the state that this process's last release wrote, if the claim may use that state instead of a read.
    pub(crate) async fn state_after_release(&self, claim: &Claim) -> Option<State> {
        let (version, document, sent, answered) = self.released.with(&claim.name, |last| {
            // Only a fresh claim qualifies. A retried claim may have a grant in flight for a newer version, and writing
            // to this version would erase our note of that grant.
            let document = last.document.take().filter(|_| claim.fresh && !last.has_rivals)?;
            Some((last.version.clone(), document, last.sent, last.answered))
        })??;
        // Pause for one round trip, because other waiters need both a read and a write. Otherwise a process that
        // acquires the lock in a loop would starve them.
        let (now, earliest) = (self.clock.now(), answered + answered.saturating_since(sent));
        if now.max(earliest).saturating_since(sent) >= self.options.reuse_for
            || earliest > now + LONGEST_PAUSE
        {
            return None;
        }
        if now < earliest {
            self.clock.sleep_until(earliest).await;
            round_trip_done();
        }
        Some(State { version, document, token_floor: 0, now: None, taken: None })
    }
}
