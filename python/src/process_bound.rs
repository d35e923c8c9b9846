use std::{mem, process};

/// A value that only the process that made it may use or drop.
///
/// A child of `fork` shares sockets and files with its parent, and its mutexes may be locked by threads that it does not
/// have. A drop there could release the parent's locks, or wait for ever.
pub(crate) struct ProcessBound<T> {
    process: u32,
    /// `None` only inside `drop`.
    value: Option<T>,
}

impl<T> ProcessBound<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { process: process::id(), value: Some(value) }
    }

    /// Returns `None` in a child.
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
