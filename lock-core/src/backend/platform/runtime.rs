use tokio::runtime::Handle;

use crate::{Error, ErrorKind, Result};

/// Returns a handle to the current Tokio runtime.
///
/// # Errors
///
/// Returns [`ErrorKind::NoRuntime`] if called outside a Tokio runtime.
pub fn current_runtime() -> Result<Handle> {
    Handle::try_current().map_err(|e| {
        let text = "no Tokio runtime is running on this thread; connect from inside a runtime";
        Error::new(ErrorKind::NoRuntime, text).with_source(e)
    })
}

/// Returns the error to report when a task was dropped because its runtime shut down.
#[must_use]
pub fn runtime_shut_down() -> Error {
    Error::new(ErrorKind::NoRuntime, "the runtime in which the locks were opened has shut down")
}
