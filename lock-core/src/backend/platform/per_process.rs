use std::sync::OnceLock;

/// A global value that a child of `fork` does not share with its parent.
///
/// The child cannot use its parent's value, because a thread that does not exist in the child may have locked a mutex
/// in it. The child therefore appends a new entry to a list, and only the last entry is in use.
pub(crate) struct PerProcess<T>(OnceLock<Box<Entry<T>>>);

struct Entry<T> {
    process: u32,
    value: T,
    child: OnceLock<Box<Self>>,
}

impl<T: Default> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Returns the value of the current process, whose ID is `process`.
    pub(crate) fn of(&self, process: u32) -> &T {
        let new = || Box::new(Entry { process, value: T::default(), child: OnceLock::new() });
        let mut entry = self.0.get_or_init(new);
        // Always go to the last entry, because this process may have reused the ID of an ancestor that has exited.
        while entry.child.get().is_some() || entry.process != process {
            entry = entry.child.get_or_init(new);
        }
        &entry.value
    }
}
