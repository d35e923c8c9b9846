use std::{fmt, future::Future, pin::Pin};

use crate::{
    Name, Result,
    backend::{Backend, Url},
    guarantees::{Guarantees, Promise},
};

/// Connects to a backend by URL. Each backend crate exports one as `pub const DRIVER`.
#[derive(Clone, Copy)]
pub struct Driver {
    /// The name of the backend and of its Cargo feature, such as `"redis"`.
    pub name: &'static str,
    /// The URL schemes of the backend, without `:`.
    pub schemes: &'static [&'static str],
    /// An example URL for help and error messages.
    pub example: &'static str,
    /// Returns the guarantees that hold when the server's configuration is unknown.
    pub guarantees: fn() -> Guarantees,
    /// Pairs of a guarantee and advice on how to obtain it, for guarantees that a server may lack.
    pub remedies: &'static [(Promise, &'static str)],
    /// Connects to the server. The common [`Options`](crate::Options) have already been removed from the URL.
    pub connect: fn(Url) -> Connecting,
    /// Returns the key, node, row or file of a lock, for operators who look at the server. Does no I/O.
    pub key: fn(&Url, &Name) -> Result<String>,
}

/// The future of [`Driver::connect`].
pub type Connecting = Pin<Box<dyn Future<Output = Result<Box<dyn Backend>>> + Send>>;

/// Converts a future that returns your backend into the type that [`Driver::connect`] returns.
pub fn connecting<B: Backend>(backend: impl Future<Output = Result<B>> + Send + 'static) -> Connecting {
    Box::pin(async move { Ok(Box::new(backend.await?) as Box<dyn Backend>) })
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver")
            .field("name", &self.name)
            .field("schemes", &self.schemes)
            .finish_non_exhaustive()
    }
}
