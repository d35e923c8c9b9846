use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use arc_swap::ArcSwapOption;
use polylock::{backend::Mutex, events};
use pyo3::prelude::*;
use tokio::sync::Notify;
use tracing::{Event, Level, Metadata, Subscriber, level_filters::LevelFilter, subscriber::Interest};
use tracing_subscriber::{
    Layer,
    fmt::format::{DefaultFields, FormatFields, Writer},
    layer::{Context, SubscriberExt},
};

use crate::{
    call::{Call, Kind},
    errors::{Failure, Result},
    process_bound::ProcessBound,
    reports,
    runner::Runner,
};

/// The capacity of the queues for log records and for events. Further records are dropped, and further events wait.
const MAX_RECORDS: usize = 10_000;

/// A level of Python's `logging` module, and a message.
type Record = (u8, String);

static CURRENT: ArcSwapOption<ProcessBound<Arc<Queue>>> = ArcSwapOption::const_empty();
static IS_DEBUG: AtomicBool = AtomicBool::new(false);

/// The log records of this process and the events for its observers, until Python takes them.
#[pyclass(frozen)]
pub(crate) struct Logs(Arc<ProcessBound<Arc<Queue>>>);

#[derive(Default)]
struct Queue {
    records: Mutex<Vec<Record>>,
    /// The events, each with the number of its observer.
    events: Mutex<Vec<(u64, reports::Event)>>,
    added: Notify,
}

struct ToPython;

#[pymethods]
impl Logs {
    #[new]
    fn new() -> Self {
        let queue = Arc::new(ProcessBound::new(Arc::default()));
        CURRENT.store(Some(queue.clone()));
        // This fails harmlessly in a forked child, which has inherited the subscriber.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(ToPython));
        Self(queue)
    }

    #[staticmethod]
    fn set_debug(is_debug: bool) {
        IS_DEBUG.store(is_debug, Relaxed);
    }

    /// Returns a call that ends when a record or an event has been queued.
    fn added(&self) -> Result<Call> {
        let queue = self.0.get().ok_or_else(Failure::inherited)?.clone();
        Ok(Call::new(Runner::current()?, Kind::Idle, async move {
            queue.added.notified().await;
            Ok(())
        }))
    }

    fn take(&self) -> Vec<Record> {
        self.0.get().map(|queue| mem::take(&mut *queue.records.lock())).unwrap_or_default()
    }

    fn take_events(&self) -> Vec<(u64, reports::Event)> {
        self.0.get().map(|queue| mem::take(&mut *queue.events.lock())).unwrap_or_default()
    }
}

/// Queues an event for Python. If the queue is full, this blocks the engine's observer thread, so that the engine drops
/// and counts further events.
pub(crate) fn add_event(observer: u64, event: events::Event) {
    let current = CURRENT.load_full();
    if let Some(queue) = current.as_deref().and_then(ProcessBound::get)
        && let Some(event) = reports::Event::of(event)
    {
        while queue.events.lock().len() >= MAX_RECORDS {
            thread::sleep(Duration::from_millis(10));
        }
        queue.events.lock().push((observer, event));
        queue.added.notify_one();
    }
}

impl<S: Subscriber> Layer<S> for ToPython {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_ours(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        (*metadata.level() <= Level::INFO || IS_DEBUG.load(Relaxed)) && is_ours(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            Level::INFO => 20,
            _ => 10,
        };
        let mut text = String::new();
        if let Some(queue) = CURRENT.load().as_deref().and_then(ProcessBound::get)
            && DefaultFields::new().format_fields(Writer::new(&mut text), event).is_ok()
        {
            let mut records = queue.records.lock();
            if records.len() < MAX_RECORDS {
                records.push((level, text));
                queue.added.notify_one();
            }
        }
    }
}

/// Returns `true` for polylock's own events. The drivers' events are excluded, because they may contain credentials.
fn is_ours(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && ["lock_", "polylock"].iter().any(|ours| metadata.target().starts_with(ours))
}
