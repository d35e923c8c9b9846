use std::collections::HashSet;

use lock_core::{
    Name,
    backend::{Mutex, Owner},
};

use crate::world::World;

/// Tracks which claims were released or evicted, including claims that never produced a guard.
#[derive(Default)]
pub(crate) struct Claims {
    released: Mutex<HashSet<Owner>>,
    evicted: Mutex<HashSet<Owner>>,
}

impl Claims {
    /// Records that the server has confirmed the release of the claim.
    pub(crate) fn released(&self, owner: Owner) {
        self.released.lock().insert(owner);
    }

    /// Checks that a request which creates or keeps a claim does not arrive after the claim's confirmed release.
    pub(crate) fn arrives(&self, world: &World, name: &Name, owner: Owner) {
        let is_released = self.released.lock().contains(&owner);
        world.check(!is_released, name, || {
            format!("{owner:?} is on the server after its release was confirmed")
        });
    }

    pub(crate) fn evicting(&self, owner: Owner) {
        self.evicted.lock().insert(owner);
    }

    pub(crate) fn was_evicted(&self, owner: Owner) -> bool {
        self.evicted.lock().contains(&owner)
    }
}
