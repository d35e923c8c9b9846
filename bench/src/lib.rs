#![doc = include_str!("../README.md")]

#[cfg(not(target_os = "linux"))]
compile_error!("the benchmark measures with /proc, and needs Linux; build without the feature `bench`");

mod arguments;
mod backends;
mod broken;
mod budget;
mod child;
mod comparison;
mod contender;
mod deprecated;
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
#[allow(deprecated)]
pub use deprecated::record;
pub use failure::Failure;
pub use plan::{Plan, Progress, Silent};
pub use run::{compare, run};
pub use worker::reexecuted;
