use std::{
    os::fd::RawFd,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use arc_swap::ArcSwapOption;
use pyo3::prelude::*;
use tracing::{Event, Level, Metadata, Subscriber, level_filters::LevelFilter, subscriber::Interest};
use tracing_subscriber::{
    Layer,
    fmt::format::{DefaultFields, FormatFields, Writer},
    layer::{Context, SubscriberExt},
};

use crate::{process_bound::ProcessBound, queue::Queue};

/// How many records wait for a busy interpreter. Later ones are dropped.
const MAX_RECORDS: usize = 10_000;

/// A level of the module `logging`, and a text.
type Record = (u8, String);

static CURRENT: ArcSwapOption<ProcessBound<Queue<Record>>> = ArcSwapOption::const_empty();
static IS_DEBUG: AtomicBool = AtomicBool::new(false);

/// The log records of this process, until Python takes them.
#[pyclass(frozen)]
pub(crate) struct Logs(Arc<ProcessBound<Queue<Record>>>);

struct ToPython;

#[pymethods]
impl Logs {
    /// Also returns the descriptor of a socket, which becomes readable when there is something to take.
    #[staticmethod]
    fn open() -> PyResult<(Self, RawFd)> {
        let (queue, reader) = Queue::open()?;
        let queue = Arc::new(ProcessBound::new(queue));
        CURRENT.store(Some(queue.clone()));
        // A child of `fork` has it already.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(ToPython));
        Ok((Self(queue), reader))
    }

    #[staticmethod]
    fn set_debug(is_debug: bool) {
        IS_DEBUG.store(is_debug, Relaxed);
    }

    fn take(&self) -> Vec<Record> {
        self.0.get().map(Queue::take).unwrap_or_default()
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
            queue.push((level, text), MAX_RECORDS);
        }
    }
}

/// The events of the servers' client libraries are left out: they may show credentials.
fn is_ours(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && ["lock_", "polylock"].iter().any(|ours| metadata.target().starts_with(ours))
}
