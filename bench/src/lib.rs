//! Measures the speed of polylock and of other locks on your servers. This crate runs only on Linux.
//!
//! Most users run the benchmark as `polylock bench`, which needs the command's feature `bench`. To run it from your own
//! program, enable this crate's feature for each backend, and pass a [`Plan`] to [`compare`]:
//!
//! ```no_run
//! use std::{error::Error, future::pending, process::ExitCode};
//!
//! use lock_bench::{Plan, Silent};
//!
//! fn main() -> Result<ExitCode, Box<dyn Error>> {
//!     // Some workloads start copies of this program as workers.
//!     if let Some(code) = lock_bench::reexecuted() {
//!         return Ok(code);
//!     }
//!     let plan = Plan::new(["redis://127.0.0.1"]).quick();
//!     plan.check().map_err(|failure| failure.to_string())?;
//!     let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
//!     let comparison = runtime.block_on(lock_bench::compare(&plan, &Silent, pending()));
//!     println!("{}", comparison.table());
//!     Ok(ExitCode::SUCCESS)
//! }
//! ```
//!
//! A [`Comparison`] contains the [`Results`](results::Results), and formats them as text, Markdown or HTML.
//! [`broken()`] lists the measurements that failed or violated a guarantee. To measure a backend of your own, use
//! [`compare_with`].
//!
//! The benchmark puts a server under full load. Read `bench/README.md` in the repository before you measure a server
//! that is in use.

#[cfg(not(target_os = "linux"))]
compile_error!("the benchmark measures with /proc, and needs Linux; build without the feature `bench`");

mod arguments;
mod backends;
mod broken;
mod budget;
mod child;
mod comparison;
mod contender;
mod failure;
mod measure;
mod plan;
mod probe;
mod process;
pub mod report;
#[allow(
    missing_docs,
    clippy::large_enum_variant,
    reason = "the fields say what they are; there are few outcomes"
)]
pub mod results;
mod run;
mod servers;
#[cfg(feature = "suite")]
#[doc(hidden)]
pub mod suite;
mod target;
mod trial;
mod worker;
mod workload;

pub use arguments::PlanArguments;
pub use broken::broken;
pub use comparison::Comparison;
pub use failure::Failure;
pub use plan::{Plan, Progress, Silent};
pub use run::{compare, compare_with, run};
pub use worker::reexecuted;
