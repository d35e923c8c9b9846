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
/// The test has `harness = false` in its `Cargo.toml`. The program takes libtest's arguments (a filter,
/// `--list`, `--exact`, `--test-threads`, …), so `cargo test` lists and chooses cases by name.
/// Besides: `--full` or `POLYLOCK_FULL=1` for the full tier, `POLYLOCK_LOG=debug` for the log,
/// `--list-law-mutants` and `POLYLOCK_LAW_MUTANT=<name>` for [mutants](LAW_MUTANTS).
///
/// The program starts itself again for child processes; therefore nothing may run before this.
pub fn main(fixture: impl Fixture) -> ExitCode {
    Suite::new(fixture).run()
}
