//! Remembers which test pytest is running.

use polylock::backend::Mutex;

/// This is locked only while the GIL is held, so a child of `fork` never inherits it locked.
static CURRENT: Mutex<Option<Test>> = Mutex::new(None);

/// A running test, which gets its own sessions and in-memory stores.
#[derive(Clone, Copy)]
pub(crate) struct Test {
    pub(crate) number: u64,
    /// Whether all URLs lead to one store in memory.
    pub(crate) has_all_urls: bool,
}

impl Test {
    pub(crate) fn current() -> Option<Self> {
        *CURRENT.lock()
    }

    pub(crate) fn begin(self) {
        *CURRENT.lock() = Some(self);
    }

    pub(crate) fn end() {
        *CURRENT.lock() = None;
    }
}
