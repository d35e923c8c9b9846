//! Captures log output for debugging, and for tests that check that no secret is logged.

use std::{
    io::{self, Write},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use lock_core::backend::Mutex;
use tracing::{
    Dispatch,
    level_filters::LevelFilter,
    subscriber::{DefaultGuard, NoSubscriber},
};
use tracing_subscriber::{EnvFilter, Layer, filter::dynamic_filter_fn, fmt, prelude::*};

/// Installs the global subscriber, which prints the events that `POLYLOCK_LOG` selects and feeds [`Capture`].
pub(crate) fn start() {
    let shown = EnvFilter::try_from_env("POLYLOCK_LOG").unwrap_or_else(|_| EnvFilter::new("off"));
    let shown = fmt::layer().with_writer(io::stderr).with_filter(shown);
    let captured = dynamic_filter_fn(|_, _| READERS.load(Ordering::Relaxed) > 0);
    let captured = fmt::layer().with_ansi(false).with_writer(|| CaptureWriter).with_filter(captured);
    // The harness's own tests may call this twice, in which case the first subscriber stays.
    let _ = tracing_subscriber::registry().with(shown).with(captured).try_init();
}

/// Captures the log output of the whole process, at every level, until it is dropped.
#[derive(Debug)]
pub(crate) struct Capture(());

impl Capture {
    pub(crate) fn new() -> Self {
        READERS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// Returns the output captured so far.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&LOG.lock()).into_owned()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        READERS.fetch_sub(1, Ordering::Relaxed);
    }
}

// The capture state is global, because a process has only one global subscriber.
static READERS: AtomicUsize = AtomicUsize::new(0);
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct CaptureWriter;

impl Write for CaptureWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Captures the log output of one thread, from all crates and at all levels.
///
/// Use it in backend tests outside the conformance suite.
#[derive(Clone, Debug, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Captures the current thread's log output until the returned guard is dropped.
    #[must_use]
    pub fn start() -> (Self, DefaultGuard) {
        // Register a second subscriber. With only one, tracing caches the interest of the first thread that reaches a
        // callsite. If that is another test's thread or the background thread, the callsite stays disabled.
        static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::default()));
        LazyLock::force(&SECOND);
        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(LevelFilter::TRACE)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    /// Returns the output captured so far.
    ///
    /// # Panics
    ///
    /// Panics if the output is not UTF-8.
    #[must_use]
    pub fn text(&self) -> String {
        let bytes = self.0.lock().clone();
        String::from_utf8(bytes).expect("the log is UTF-8")
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
