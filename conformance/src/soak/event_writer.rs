use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use super::event::Event;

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
        Entry { number: self.attempts.fetch_add(1, Ordering::Relaxed), event_writer: self }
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
    event_writer: &'a EventWriter,
}

impl Entry<'_> {
    pub(super) fn write(&self, event: Event) {
        (self.event_writer.write)(self.number, event);
    }
}
