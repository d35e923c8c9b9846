use std::collections::HashMap;

use crate::{Name, backend::Mutex};

/// A cache of information about recently used locks, which lets a backend skip some requests.
///
/// The cache is cleared when it overflows. A backend must therefore work correctly if a hint is missing or out of date.
#[derive(Debug)]
pub struct Hints<T> {
    hints: Mutex<HashMap<Name, T>>,
    capacity: usize,
}

impl<T> Hints<T> {
    /// Creates a cache with room for the given number of locks.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { hints: Mutex::default(), capacity }
    }

    /// Returns `true` if there is a hint for this lock.
    pub fn contains(&self, name: &Name) -> bool {
        self.hints.lock().contains_key(name)
    }

    /// Reads or changes the hint for a lock. Returns `None` if there is none.
    pub fn with<R>(&self, name: &Name, function: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.hints.lock().get_mut(name).map(function)
    }

    /// Adds a hint, unless the lock already has a hint.
    pub fn add(&self, name: &Name, hint: T) {
        let mut hints = self.hints.lock();
        if !hints.contains_key(name) {
            if hints.len() >= self.capacity {
                hints.clear();
            }
            hints.insert(name.clone(), hint);
        }
    }

    /// Removes the hint for a lock, and returns it.
    pub fn remove(&self, name: &Name) -> Option<T> {
        self.hints.lock().remove(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_is_cleared_only_by_a_new_name() {
        let (hints, [a, b, c]) = (Hints::new(2), ["a", "b", "c"].map(|name| Name::new(name).unwrap()));
        for (name, hint) in [(&a, 1), (&b, 2), (&a, 3)] {
            hints.add(name, hint);
        }
        assert_eq!(hints.with(&a, |hint| *hint), Some(1));
        hints.add(&c, 4);
        assert_eq!([a, b, c].map(|name| hints.remove(&name)), [None, None, Some(4)]);
    }
}
