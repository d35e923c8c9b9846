//! What a plan locks.

use polylock::{Lock, Locks, Name, Result, recipes::AnyLock};

/// The lock, or the part of it, that COMMAND needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Exclusive,
    Shared,
    /// One of this many permits.
    Permits(u32),
    /// Whichever of the locks `NAME/CHOICE` is free.
    OneOf(Vec<String>),
}

impl Target {
    /// Returns the lock with this name. [`OneOf`](Self::OneOf) acquires its [`choices`](Self::choices) instead.
    pub(crate) fn lock(&self, name: &str, locks: &Locks) -> Result<Lock> {
        match self {
            Self::Exclusive | Self::OneOf(_) => locks.lock(name),
            Self::Shared => Ok(locks.lock(name)?.shared()),
            Self::Permits(permits) => locks.semaphore(name, *permits),
        }
    }

    /// Returns the locks to choose from, if there is a choice.
    pub(crate) fn choices(&self, name: &str, locks: &Locks) -> Result<Option<AnyLock>> {
        let Self::OneOf(choices) = self else { return Ok(None) };
        locks.lock_any(choices.iter().map(|choice| lock_name(name, choice))).map(Some)
    }

    /// Returns the choice that an acquired lock stands for.
    pub(crate) fn chosen(&self, name: &str, acquired: &Name) -> Option<&String> {
        let Self::OneOf(choices) = self else { return None };
        choices.iter().find(|choice| lock_name(name, choice) == acquired.as_str())
    }

    pub(super) fn validate(&self, name: &str) -> Result<()> {
        match self {
            Self::OneOf(choices) => {
                choices.iter().try_for_each(|choice| Name::new(lock_name(name, choice)).map(drop))
            }
            _ => Name::new(name).map(drop),
        }
    }
}

fn lock_name(name: &str, choice: &str) -> String {
    format!("{name}/{choice}")
}
