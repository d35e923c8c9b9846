//! The module `polylock._native`, on which the Python package is built.
//!
//! No thread of polylock ever takes the GIL. So renewals go on while the interpreter is busy, and nothing calls into an
//! interpreter that is shutting down. Whatever needs the server is a `Call`: it runs on the background thread, and
//! announces its end through a socket, for which Python code waits.
#![cfg(unix)]

mod arguments;
mod call;
mod election;
mod errors;
mod guard;
mod job;
mod lock;
mod locks;
mod logs;
mod process_bound;
mod queue;

#[pyo3::pymodule(name = "_native", gil_used = true)]
mod native {
    #[pymodule_export]
    use super::{
        call::{Call, Completions},
        election::{Election, Observer},
        guard::Guard,
        job::{Job, Ticker},
        lock::Lock,
        locks::Locks,
        logs::Logs,
    };

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
