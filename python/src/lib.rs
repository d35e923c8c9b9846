//! The module `polylock._native`, on which the Python package is built.
//!
//! No thread of polylock ever takes the GIL. So renewals go on while the interpreter is busy, and nothing calls into an
//! interpreter that is shutting down. Whatever needs the server is a `Call`, which the `Runner` runs. A thread waits for
//! it inside this module, without the GIL. An event loop learns of its end through `Completions`.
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
