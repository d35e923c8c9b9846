use std::cell::Cell;

thread_local! {
    static EXAMINED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Reports that [`Backend::names`](crate::backend::Backend::names) has examined `count` more locks, whether held or
/// free. This restarts the request's timeout, so you can read a list of any length in pages.
///
/// Call this function from the request's own future. It has no effect in another task.
pub fn locks_examined(count: usize) {
    EXAMINED.set(Some(EXAMINED.get().unwrap_or(0).saturating_add(count)));
}

/// Calls `poll`, and returns its result with the total that it reported to [`locks_examined`], if any.
pub(crate) fn watch_list<T>(poll: impl FnOnce() -> T) -> (T, Option<usize>) {
    EXAMINED.set(None);
    (poll(), EXAMINED.take())
}
