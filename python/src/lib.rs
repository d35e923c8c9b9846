//! The module `polylock._native`, on which the Python package is built.
//!
//! Rust's threads never take the GIL. Renewals therefore continue while the interpreter is busy, and nothing calls into
//! an interpreter that is shutting down.
//!
//! Every operation that needs the server is a `Call`, which the `Runner` executes. A Python thread waits for a call
//! inside this module, with the GIL released. An event loop is notified through `Completions` instead.
#![cfg(unix)]

mod arguments;
mod call;
mod completions;
mod current_test;
mod election;
mod errors;
mod guard;
mod job;
mod lock;
mod locks;
mod logs;
mod process_bound;
mod reports;
mod runner;
mod session;
mod testing;
mod ticker;

#[pyo3::pymodule(name = "_native", gil_used = true)]
mod native {
    #[pymodule_export]
    use super::{
        call::Call,
        completions::Completions,
        election::{Observer, campaign, leader},
        guard::Guard,
        job::Job,
        lock::Lock,
        locks::Locks,
        logs::Logs,
        session::close_all,
        testing::{begin_test, end_test, revoke},
        ticker::Ticker,
    };

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
