//! Reads the result of a future without letting simulated time pass.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

/// Polls a future once, without waiting for it.
pub(crate) fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns the result of a request on the server's own machine, and panics if the request would have to wait.
pub(crate) fn immediately<T>(request: impl Future<Output = T>) -> T {
    match poll_once(request) {
        Poll::Ready(answer) => answer,
        Poll::Pending => panic!("a request on the server's own machine has to wait"),
    }
}
