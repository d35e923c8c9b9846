//! The invariants of a run. Unlike the clients, the checks know the true time and see all machines at once.

mod claims;
mod holds;
mod jobs;
mod leaders;

pub(crate) use self::{claims::Claims, holds::Holds, jobs::Jobs, leaders::Leaders};
