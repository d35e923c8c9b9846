use lock_core::{
    Name,
    backend::{Claim, Lease, Moment, Mutex, Owner},
};

use crate::expiring_map::ExpiringMap;

/// The fencing tokens of the locks that this process holds.
///
/// A document with a smaller token is older than this process's grant, so it may lack the records of earlier holders.
#[derive(Debug)]
pub(crate) struct HeldTokens(Mutex<ExpiringMap<Name, HeldToken>>);

#[derive(Debug)]
struct HeldToken {
    owner: Owner,
    token: u64,
    lease: Lease,
}

impl HeldTokens {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(ExpiringMap::new()))
    }

    /// Records a grant or a renewal, unless a more recent lease has already been recorded for the lock.
    pub(crate) fn insert(&self, claim: &Claim, token: u64, lease: Lease, now: Moment) {
        let mut all = self.0.lock();
        if all.get(&claim.name, now).is_none_or(|held| held.lease.since <= lease.since) {
            all.insert(claim.name.clone(), HeldToken { owner: claim.owner, token, lease }, lease.length, now);
        }
    }

    pub(crate) fn get(&self, name: &Name, now: Moment) -> Option<u64> {
        self.0.lock().get(name, now).filter(|held| now < held.lease.end()).map(|held| held.token)
    }

    pub(crate) fn remove(&self, claim: &Claim, now: Moment) {
        let mut all = self.0.lock();
        if all.get(&claim.name, now).is_some_and(|held| held.owner == claim.owner) {
            all.remove(&claim.name);
        }
    }
}
