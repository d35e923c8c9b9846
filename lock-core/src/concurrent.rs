//! Sends many independent requests without waiting for each answer in turn.

use futures_util::{Stream, StreamExt, stream};

/// How many of the requests are in flight at a time.
const AT_ONCE: usize = 32;

/// Runs the requests concurrently, and yields their results in order.
pub(crate) fn concurrently<F: Future>(requests: Vec<F>) -> impl Stream<Item = F::Output> + Unpin {
    // Taking an iterator would put its closure into the caller's future, which the compiler then cannot prove `Send`.
    stream::iter(requests).buffered(AT_ONCE)
}
