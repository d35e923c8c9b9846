use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use lock_core::{FencingToken, backend::Shares};

use super::event::{Event, now};

/// Numbers a client's attempts and records their events.
#[derive(Clone)]
pub(super) struct EventWriter {
    attempts: Arc<AtomicU64>,
    write: Arc<dyn Fn(u64, Event) + Send + Sync>,
}

impl EventWriter {
    pub(super) fn new(write: impl Fn(u64, Event) + Send + Sync + 'static) -> Self {
        Self { attempts: Arc::default(), write: Arc::new(write) }
    }

    /// Begins a new attempt.
    pub(super) fn attempt(&self) -> Entry<'_> {
        Entry { number: self.attempts.fetch_add(1, Ordering::Relaxed), began: now(), event_writer: self }
    }
}

impl fmt::Debug for EventWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventWriter").field("attempts", &self.attempts).finish_non_exhaustive()
    }
}

/// Writes the events of one attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    number: u64,
    pub(super) began: Duration,
    event_writer: &'a EventWriter,
}

impl Entry<'_> {
    pub(super) fn write(&self, event: Event) {
        (self.event_writer.write)(self.number, event);
    }

    /// Reports a grant whose lease had `left` remaining at the time `at`.
    pub(super) fn holds(
        &self,
        name: &str,
        shares: Shares,
        token: FencingToken,
        at: Duration,
        left: Duration,
    ) {
        let (name, shares, token) = (name.into(), shares.count(), token.value());
        self.write(Event::Holds { name, shares, token, asked: self.began, at, valid_until: at + left });
    }
}
