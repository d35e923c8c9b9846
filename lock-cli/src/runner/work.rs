//! What the runner holds while COMMAND runs.

use std::ops::Deref;

use polylock::{Guard, recipes::Job};

/// The lock, and the job that it is held for, if COMMAND is to run once per slot.
pub(super) enum Work {
    Always(Guard),
    Once(Job),
}

impl Work {
    pub(super) fn job(&self) -> Option<&Job> {
        if let Self::Once(job) = self { Some(job) } else { None }
    }
}

impl Deref for Work {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        match self {
            Self::Always(guard) => guard,
            Self::Once(job) => job,
        }
    }
}
