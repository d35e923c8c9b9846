//! The clock, random numbers and the runtime. All other modules build on these.

pub(super) mod clock;
pub(super) mod mutex;
pub(super) mod per_process;
pub(super) mod random;
pub(super) mod runtime;
