//! Tests jobs, elections and sets of locks against a memory store behind a simulated network.
//!
//! This is a program of its own so that `cargo mutants` can build and run it quickly.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod any_lock;
mod basics;
#[cfg(feature = "schedule")]
mod calendar;
mod copies;
#[cfg(feature = "schedule")]
mod coverage;
mod elections;
#[path = "../support/generated/mod.rs"]
mod generated;
#[cfg(feature = "schedule")]
mod job_life;
#[cfg(feature = "schedule")]
mod job_model;
#[cfg(feature = "schedule")]
mod job_records;
mod jobs;
#[cfg(feature = "schedule")]
mod loops;
#[cfg(feature = "schedule")]
mod repeat_model;
#[cfg(feature = "schedule")]
mod schedules;
mod sets;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "schedule")]
mod timetable;
