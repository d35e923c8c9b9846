use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lock_core::{
    Name,
    backend::{Claim, Hints},
};

use crate::is_shared;

/// The maximum number of lock names to remember.
const MAX_NAMES: usize = 1000;

/// Guesses whether a lock has no row yet, so that its acquire can start with an `INSERT` instead of an `UPDATE`.
///
/// A name that this client has not seen is assumed to be new if the last attempted `INSERT` succeeded. A wrong guess
/// only costs a round trip.
#[derive(Debug)]
pub struct NewNames {
    familiar: Hints<()>,
    last_was_new: AtomicBool,
}

impl NewNames {
    /// Returns `true` if the claim is exclusive and its lock probably has no row.
    pub fn is_likely(&self, claim: &Claim) -> bool {
        self.last_was_new.load(Relaxed) && !is_shared(claim) && !self.familiar.contains(&claim.name)
    }

    /// Records whether an attempt to insert the row of this lock has succeeded.
    pub fn record(&self, name: &Name, was_new: bool) {
        self.familiar.add(name, ());
        self.last_was_new.store(was_new, Relaxed);
    }
}

impl Default for NewNames {
    fn default() -> Self {
        Self { familiar: Hints::new(MAX_NAMES), last_was_new: AtomicBool::new(false) }
    }
}
