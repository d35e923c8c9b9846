//! The test suite that every polylock backend must pass.
//!
//! The suite starts real servers, causes faults such as crashes and broken connections, and checks that a backend
//! follows the laws of [`Backend`](lock_core::backend::Backend) and keeps its declared guarantees.
//!
//! Most users run the suite as `polylock conformance URL`, which needs the feature `conformance` of `polylock-cli`.
//! To run it with `cargo test`, add this crate to your dev-dependencies:
//!
//! - To test a server that you already run, use [`RunningServer`], which returns a [`Report`].
//! - To test your own backend, pass a [`Fixture`] to [`main`]. [`DriverFixture`] is a ready-made fixture, the module
//!   [`servers`] starts common servers, and a [`Suite`] combines several fixtures.
//!
//! # Example
//!
//! This program tests a backend that exports a `DRIVER` and stores its locks in memcached. Declare it in `Cargo.toml`
//! as a `[[test]]` with `harness = false`.
//!
//! ```no_run
//! # use lock_core::memory::DRIVER;
//! use lock_conformance::{DriverFixture, servers::Memcached};
//!
//! fn main() -> std::process::ExitCode {
//!     let fixture = DriverFixture::new("mine", DRIVER, Memcached::start)
//!         .with_offers(Memcached::OFFERS);
//!     lock_conformance::main(fixture)
//! }
//! ```
//!
//! For the suite's options and limits, see `conformance/README.md` and `docs/conformance.md` in the repository.

#[macro_use]
mod expect;

mod built_in;
mod case;
mod case_backends;
mod cases;
mod client;
mod client_pool;
mod distance;
mod driver_fixture;
mod failure;
mod fixture;
mod harness;
mod held;
mod history;
mod holder;
mod law;
mod link;
pub mod logs;
mod mutants;
mod play;
mod poll_times;
mod preload;
mod process;
mod raw_client;
mod raw_store;
mod register;
pub mod relay;
mod running;
mod sent_claims;
pub mod servers;
mod soak;
mod suite;
pub mod support;
#[doc(hidden)]
pub mod switch;
mod test;
mod verdict;

use std::process::ExitCode;

pub use distance::Distance;
pub use driver_fixture::DriverFixture;
pub use fixture::{Fixture, Need, Server, ServerAction};
#[doc(hidden)]
pub use harness::runs_case;
pub use mutants::{LAW_MUTANTS, LawMutant};
pub use running::{Report, RunningServer};
pub use suite::Suite;
use test::Test;

/// Runs the suite against a backend. Use it as the whole `main` of the backend's conformance test.
///
/// Set `harness = false` for the test in `Cargo.toml`. The program accepts libtest's arguments, such as a filter,
/// `--list` and `--test-threads`, so `cargo test` can select cases by name. In addition, `--full` or `POLYLOCK_FULL=1`
/// runs all cases at full length, and `POLYLOCK_LOG=debug` shows the log. `--list-law-mutants` and
/// `POLYLOCK_LAW_MUTANT=<name>` list and select [mutants](LAW_MUTANTS).
///
/// Do nothing else before this call, because the suite runs the same program again for each child process.
pub fn main(fixture: impl Fixture) -> ExitCode {
    Suite::new(fixture).run()
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
