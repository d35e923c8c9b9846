//! Tests jobs, elections and sets of locks against a memory store behind a simulated network.
//!
//! This is a program of its own so that `cargo mutants` can build and run it quickly.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod any_lock;
mod basics;
#[cfg(feature = "schedule")]
mod job_life;
mod jobs;
#[cfg(feature = "schedule")]
mod loops;
#[path = "../support/mod.rs"]
mod support;
