use std::{mem, process};

use polylock::backend::Mutex;

use crate::errors::Result;

/// A value that only the process that created it may use or drop.
///
/// A forked child shares sockets and files with its parent, and may inherit locked mutexes. Dropping the value in the
/// child could therefore release the parent's locks or hang, so the child leaks it instead.
pub(crate) struct ProcessBound<T> {
    process: u32,
    /// `None` only inside `drop`.
    value: Option<T>,
}

/// A value that each process initialises separately. It is only accessed with the GIL held, so its mutex is never
/// locked during a fork.
pub(crate) struct PerProcess<T>(Mutex<Option<ProcessBound<T>>>);

impl<T> ProcessBound<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { process: process::id(), value: Some(value) }
    }

    /// Returns the value, or `None` in a forked child.
    pub(crate) fn get(&self) -> Option<&T> {
        self.value.as_ref().filter(|_| self.process == process::id())
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if self.get().is_none() {
            mem::forget(self.value.take());
        }
    }
}

impl<T: Clone> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    pub(crate) fn get(&self) -> Option<T> {
        self.0.lock().as_ref()?.get().cloned()
    }

    pub(crate) fn get_or_init(&self, make: impl FnOnce() -> T) -> T {
        self.get().unwrap_or_else(|| self.set(make()))
    }

    pub(crate) fn get_or_try_init(&self, make: impl FnOnce() -> Result<T>) -> Result<T> {
        self.get().map_or_else(|| Ok(self.set(make()?)), Ok)
    }

    pub(crate) fn forget_if(&self, is_stale: impl FnOnce(&T) -> bool) {
        self.0.lock().take_if(|value| value.get().is_some_and(is_stale));
    }

    fn set(&self, value: T) -> T {
        *self.0.lock() = Some(ProcessBound::new(value.clone()));
        value
    }
}
