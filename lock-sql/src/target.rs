use std::fmt;

use lock_core::backend::{Address, TlsMode};

/// The server, password and TLS mode of one login attempt.
#[derive(Clone)]
pub struct Target {
    /// The server. A host that begins with a slash is a Unix socket.
    pub server: Address,
    /// The password.
    pub password: Option<String>,
    /// The TLS mode. `None` keeps the mode of the application's pool.
    pub mode: Option<TlsMode>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target")
            .field("server", &self.server)
            .field("mode", &self.mode)
            .finish_non_exhaustive()
    }
}
