use std::{any::Any, panic::AssertUnwindSafe};

use futures_util::FutureExt;

/// Turns a panic of `work` into an error message.
pub(super) async fn catch_panic<F: Future>(work: F) -> Result<F::Output, String> {
    let ended = AssertUnwindSafe(work).catch_unwind().await;
    ended.map_err(|panic| format!("the work panicked: {}", panic_message(&*panic)))
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}
