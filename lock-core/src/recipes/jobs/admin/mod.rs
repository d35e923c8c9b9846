//! Lets operators inspect, pause, reset, forget and copy a job.

pub(super) mod copier;
pub(super) mod copy;
pub(super) mod history;
mod list;
mod pause;
pub(super) mod reset;
