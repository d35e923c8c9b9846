use std::{ops::Deref, time::Duration};

use super::{
    Lock, Locks,
    held::{Held, Holder},
};
use crate::{
    Result,
    recipes::{self, Leader},
};

/// An election that chooses one leader among many processes and publishes the leader's address. See
/// [`recipes::Election`].
#[derive(Clone, Debug)]
pub struct Election {
    election: recipes::Election,
    locks: Locks,
}

/// Watches an election for changes of leader. Call [`Observer::next`] to wait for a change.
#[derive(Debug)]
pub struct Observer {
    observer: recipes::Observer,
    locks: Locks,
}

/// Proof that this process is the leader. It dereferences to the lock's [`crate::Guard`], and dropping it resigns.
#[derive(Debug)]
#[must_use = "dropping it resigns immediately"]
pub struct Leadership(Held<recipes::Leadership>);

impl Election {
    /// Creates an election whose leader is the holder of the given lock.
    #[must_use]
    pub fn new(lock: Lock) -> Self {
        Self { election: recipes::Election::new(lock.lock), locks: lock.locks }
    }

    /// Waits until this process is the leader, and publishes its address. See [`crate::recipes::Election::campaign`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::Election::campaign`].
    pub fn campaign(&self, address: &str) -> Result<Leadership> {
        let leadership = self.locks.block_on(self.election.campaign(address))?;
        Ok(Leadership(Held::new(leadership, &self.locks)))
    }

    /// Returns the current leader. See [`crate::recipes::Election::leader`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::Election::leader`].
    pub fn leader(&self) -> Result<Option<Leader>> {
        self.locks.block_on(self.election.leader())
    }

    /// Returns an observer that reports the current leader and then watches for changes. See
    /// [`crate::recipes::Election::observe`].
    #[must_use]
    pub fn observe(&self) -> Observer {
        Observer { observer: self.election.observe(), locks: self.locks.clone() }
    }
}

impl Observer {
    /// Waits for a change, and returns the new leader, or `None` if there is none any more. See
    /// [`crate::recipes::Observer::next`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::Observer::next`].
    #[allow(clippy::should_implement_trait, reason = "it never ends, and has the name of the async method")]
    pub fn next(&mut self) -> Result<Option<Leader>> {
        self.locks.block_on(self.observer.next())
    }
}

impl Leadership {
    /// Replaces the leader's published address. See [`crate::recipes::Leadership::proclaim`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::Leadership::proclaim`].
    pub fn proclaim(&self, address: &str) -> Result<()> {
        self.0.locks.block_on(self.0.proclaim(address))
    }

    /// Stops leading, so that another process can lead immediately. See [`crate::recipes::Leadership::resign`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`crate::recipes::Leadership::resign`].
    pub fn resign(self) -> Result<()> {
        self.0.finish(|leadership, locks| locks.block_on(leadership.resign()))
    }
}

impl Deref for Leadership {
    type Target = crate::Guard;

    fn deref(&self) -> &crate::Guard {
        &self.0
    }
}

impl Holder for recipes::Leadership {
    fn lease(&self) -> Duration {
        (**self).lease()
    }

    async fn end(self) {
        lock_core::__private::resign_or_warn(self).await;
    }
}
