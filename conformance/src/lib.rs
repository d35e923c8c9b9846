#![doc = include_str!("../README.md")]

#[macro_use]
mod expect;

mod case;
mod cases;
mod client;
mod client_pool;
mod distance;
mod driver_fixture;
mod failure;
mod fixture;
pub mod groups;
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
pub mod servers;
mod soak;
mod suite;
pub mod support;
#[doc(hidden)]
pub mod switch;
mod test;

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
