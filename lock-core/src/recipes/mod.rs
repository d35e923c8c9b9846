//! Common jobs, built on locks and their records.
//!
//! - [`Lock::once`](crate::Lock::once): a job that runs once per hour, day or key, on any number of machines.
//!   With the feature `schedule`, `Lock::repeat` starts it at the times of a cron expression.
//!   [`Lock::history`](crate::Lock::history) shows its last runs, and [`Locks::jobs`](crate::Locks::jobs) lists all jobs.
//! - [`Election`]: one process leads, and all others know its address.
//! - [`Locks::lock_all`](crate::Locks::lock_all): several locks at once, without deadlocks.
//! - [`LockScope`]: a lock that the parts of a request or job can acquire again.

mod election;
mod history;
mod job;
mod job_index;
mod journal;
mod kept_record;
mod listing;
mod lock_set;
mod progress;
#[cfg(feature = "schedule")]
mod repeat;
mod reset;
mod run;
#[cfg(feature = "schedule")]
mod schedule;
mod scope;
mod slot;
#[cfg(feature = "schedule")]
mod ticker;

pub use self::{
    election::{Election, Leader, Leadership, Observer},
    history::{History, Next},
    job::{Job, Once},
    lock_set::{GuardSet, LockSet},
    progress::Completion,
    reset::Forgotten,
    run::{Outcome, Run},
    scope::LockScope,
    slot::Slot,
};
#[cfg(feature = "schedule")]
pub use self::{repeat::Attempt, schedule::Schedule, ticker::Ticker};
