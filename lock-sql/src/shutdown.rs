use lock_core::{Error, backend};

/// Returns the error for a request whose runtime has shut down.
pub fn runtime_shut_down(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    backend::runtime_shut_down().with_source(error)
}
