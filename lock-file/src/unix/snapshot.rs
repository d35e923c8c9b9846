//! Reads the claims of a lock from its two files, and writes them back.
//!
//! The state file alone says whether a lock may be held. While the lock is shared, the state file has a *common lease*
//! that covers all holders. An older polylock that does not know claims files therefore sees one exclusive holder. The
//! holders in a claims file count only while the common lease lasts and the newest grant is a shared one.

use std::collections::HashMap;

use lock_core::{
    Result,
    backend::{Moment, Owner},
};

use super::{
    claims::Claims,
    claims_file::{ClaimsFile, Contents},
    liveness::Processes,
    state::{Entry, Lease, State},
    state_file::StateFile,
};

/// The owner of a claim that no process can renew or release.
const NOBODY: Owner = Owner::from_bytes([0; 16]);

/// The claims of a lock at one moment.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) state: State,
    pub(crate) claims: Claims,
    /// The time at which new leases begin. It is taken after the state file was read, and before any write.
    pub(crate) now: Moment,
    /// The token of the newest grant.
    token: u64,
    /// Whether the newest grant is a shared one.
    is_shared: bool,
    /// The lease in the state file, unless it is over.
    lease: Option<Lease>,
    has_claims_file: bool,
}

impl Snapshot {
    /// Combines the contents of a state file with its claims file, and leaves out the claims that have ended.
    ///
    /// The claim of `owner` is kept even if its process is dead. If that claim holds the lock exclusively, the queue is
    /// neither read nor written.
    pub(crate) fn new(
        file: &StateFile<'_>,
        state: State,
        boot: &str,
        processes: &Processes,
        owner: Option<Owner>,
    ) -> Result<Self> {
        let now = Moment::now();
        let holder = state.holder(boot, now).map_err(|corrupt| file.foreign(corrupt))?;
        let lease = holder.as_ref().map(|holder| holder.lease.clone());
        let is_shared = state.is_shared();
        let holds_alone = !is_shared && holder.as_ref().is_some_and(|holder| Some(holder.owner) == owner);
        let contents = if holds_alone { Contents::Missing } else { ClaimsFile::beside(file).read()? };
        let has_claims_file = !matches!(contents, Contents::Missing);
        let mut claims = match (holder, contents) {
            (Some(all), Contents::Whole(mut claims)) if is_shared => {
                // Apply an eviction of the common lease to each holder, because an older polylock marks only the common
                // lease.
                claims.holders.iter_mut().for_each(|holder| holder.lease.evicted |= all.lease.evicted);
                claims
            }
            // The holders are unknown, so the lock is busy until the common lease ends.
            (Some(all), _) if is_shared => {
                let holders = vec![Entry { owner: NOBODY, ..all }];
                Claims { holders, waiting: Vec::new() }
            }
            (holder, Contents::Whole(claims)) => Claims { holders: Vec::from_iter(holder), ..claims },
            // If the claims file is missing or damaged, use an empty queue. The waiters only lose their places.
            (holder, _) => Claims { holders: Vec::from_iter(holder), waiting: Vec::new() },
        };
        let mut is_dead = HashMap::new();
        claims.remove_ended(now, |Entry { owner: other, lease, .. }| {
            Some(*other) == owner
                || !*is_dead.entry(lease.process.clone()).or_insert_with(|| processes.is_dead(&lease.process))
        });
        let token = state.newest_grant().map_or(0, |grant| grant.token);
        Ok(Self { state, claims, now, token, is_shared, lease, has_claims_file })
    }

    /// Returns `true` if the claims file of a shared lock was missing or damaged. If the state file was read without
    /// locking it, the last holder may simply have removed the claims file in the meantime.
    pub(crate) fn has_unknown_holders(&self) -> bool {
        self.claims.holders.iter().any(|holder| holder.owner == NOBODY)
    }

    /// Adds the holder of a grant that was just written.
    pub(crate) fn add_holder(&mut self, holder: Entry) {
        (self.token, self.is_shared) = (holder.lease.token, !holder.is_exclusive());
        self.claims.remove(holder.owner);
        self.claims.holders.push(holder);
    }

    /// Writes the claims. The state file must have been locked since it was read.
    pub(crate) fn write(mut self, locked: &StateFile<'_>) -> Result<()> {
        let lease = self.claims.common_lease(self.token);
        if !self.is_shared {
            // Leave an exclusive holder out of the claims file, because the state file already stores it.
            self.claims.holders.clear();
        }
        // This order of writes ensures that a shared lock's lease always has its claims file, even if the process is
        // killed halfway.
        if lease.is_none() && self.lease.is_some() {
            locked.write_lease(&Lease::released(self.token))?;
        }
        if !self.claims.holders.is_empty() || !self.claims.waiting.is_empty() {
            ClaimsFile::beside(locked).write(&self.claims)?;
        } else if self.has_claims_file {
            ClaimsFile::beside(locked).remove()?;
        }
        match lease {
            Some(lease) if self.lease.as_ref() != Some(&lease) => locked.write_lease(&lease),
            _ => Ok(()),
        }
    }
}
