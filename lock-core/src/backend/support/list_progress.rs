use std::cell::Cell;

thread_local! {
    static EXAMINED: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Reports that [`Backend::names`](crate::backend::Backend::names) has examined `count` more locks, whether held or
/// free. This restarts the request's timeout, so you can read a list of any length in pages.
///
/// Call it in the future of the request, not in another task.
pub fn locks_examined(count: usize) {
    EXAMINED.set(Some(EXAMINED.get().unwrap_or(0).saturating_add(count)));
}

/// Runs one poll of a list. Also returns the sum that it has given to [`locks_examined`], if it has called that.
pub(crate) fn watch_list<T>(poll: impl FnOnce() -> T) -> (T, Option<usize>) {
    EXAMINED.set(None);
    (poll(), EXAMINED.take())
}
