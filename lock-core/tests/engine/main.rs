//! Tests the engine against a memory store behind a simulated network.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod any_lock;
mod batches;
mod cancellation;
mod capacity;
mod close;
mod future_sizes;
#[cfg(feature = "schedule")]
mod job_life;
mod jobs;
mod late_answers;
mod lazy;
mod lifecycle;
mod logging;
#[cfg(feature = "schedule")]
mod loops;
mod loss;
mod loss_warnings;
mod names;
mod notifications;
mod observer;
mod outages;
mod overload;
mod paused_time;
mod readers;
mod recipes;
mod run_within;
mod runtimes;
mod shutdown;
mod support;
mod throttling;
mod waiting;
