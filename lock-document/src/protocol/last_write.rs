//! Remembers each claim's last write, so that the next write does not have to read the document first.

use lock_core::{
    Name, Result,
    backend::{Claim, Lease, Owner},
};

use super::{Protocol, State};
use crate::{Change, Document, Version};

/// What this process knows of a claim's last write.
#[derive(Debug)]
pub(crate) enum LastWrite {
    /// This process has handled the claim from its first request on, and has sent no grant. A release needs no request.
    ///
    /// A missing entry does not prove the same, because another client may have sent the grant (law 1).
    Nothing,
    /// A grant was sent but not answered, and may still replace this version. A release must invalidate the version, or
    /// the grant could take effect afterwards (law 7).
    Unanswered(Version),
    /// The claim holds the lock. This entry is only a cache that saves a read.
    Held(Box<Held>),
}

#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) version: Version,
    pub(crate) document: Document,
    pub(crate) lease: Lease,
}

impl LastWrite {
    /// Returns the claim's lease if this write produced `version`.
    fn lease_in(&self, version: &Version) -> Option<Lease> {
        match self {
            Self::Held(held) if held.version == *version => Some(held.lease),
            _ => None,
        }
    }

    fn is_newer_than(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Held(own), Self::Held(other)) if own.lease.since > other.lease.since)
    }
}

impl Protocol {
    /// Writes a record or an eviction, and leaves the lease as it is. Returns `false` after a conflict.
    pub(crate) async fn annotate(&self, state: State) -> Result<bool> {
        // Look up the lease now, because a renewal may remove the cached write while this request is in flight.
        let own_lease = self.own_lease(&state);
        let State { version, mut document, .. } = state;
        let Some(written) = self.replace(&version, &mut document, Change::Annotation).await? else {
            return Ok(false);
        };
        // If the holder is in this process, cache the new document so that the holder's next write needs no read.
        if let Some((lease, holder)) = own_lease.zip(document.holder()) {
            let (key, now) = ((document.name.clone(), holder.owner), self.clock.now());
            let mut last_writes = self.last_writes.lock();
            if last_writes.get(&key, now).is_none_or(|last| last.lease_in(&version).is_some()) {
                let held = Box::new(Held { version: written, document, lease });
                last_writes.insert(key, LastWrite::Held(held), lease.length, now);
            }
        }
        Ok(true)
    }

    /// Returns the holder's lease if this process wrote the version in `state`.
    pub(crate) fn own_lease(&self, state: &State) -> Option<Lease> {
        let key = (state.document.name.clone(), state.document.holder()?.owner);
        self.last_writes.lock().get(&key, self.clock.now())?.lease_in(&state.version)
    }

    /// Returns the lease of the claim's last write. Once a renewal has begun, returns `None` until a write succeeds.
    pub(crate) fn last_lease(&self, claim: &Claim) -> Option<Lease> {
        match self.last_writes.lock().get(&key(claim), self.clock.now())? {
            LastWrite::Held(held) => Some(held.lease),
            LastWrite::Nothing | LastWrite::Unanswered(_) => None,
        }
    }

    /// Returns the cached document if the claim has been renewed since its [last lease](Self::last_lease) was `before`,
    /// and has neither expired nor been evicted.
    pub(crate) fn renewed_since(&self, claim: &Claim, before: Option<Lease>) -> Option<(Version, Document)> {
        let (mut last_writes, now) = (self.last_writes.lock(), self.clock.now());
        let LastWrite::Held(held) = last_writes.get(&key(claim), now)? else { return None };
        (Some(held.lease) != before && now < held.lease.end() && !held.document.is_evicted())
            .then(|| (held.version.clone(), held.document.clone()))
    }

    /// Returns `true` if it is certain that no grant for this claim was ever sent.
    pub(crate) fn has_sent_no_grant(&self, claim: &Claim) -> bool {
        matches!(self.last_writes.lock().get(&key(claim), self.clock.now()), Some(LastWrite::Nothing))
    }

    /// Returns `true` if a grant for this claim was sent but not answered, and could still replace this version.
    pub(crate) fn may_be_granted(&self, claim: &Claim, version: &Version) -> bool {
        let mut last_writes = self.last_writes.lock();
        matches!(last_writes.get(&key(claim), self.clock.now()), Some(LastWrite::Unanswered(noted)) if noted == version)
    }

    /// Removes the claim's document from the cache, and returns it unless the lease has ended. The cached copy is good
    /// for only one write, because even a write that fails may change the version.
    pub(crate) fn take_held(&self, claim: &Claim) -> Option<Box<Held>> {
        let (mut last_writes, key, now) = (self.last_writes.lock(), key(claim), self.clock.now());
        if let LastWrite::Held(_) = last_writes.get(&key, now)?
            && let LastWrite::Held(held) = last_writes.remove(&key)?
        {
            return (now < held.lease.end()).then_some(held);
        }
        None
    }

    pub(crate) fn remember(&self, claim: &Claim, write: LastWrite) {
        let (mut last_writes, key, now) = (self.last_writes.lock(), key(claim), self.clock.now());
        // Keep a newer cached write, because the response to a record write can arrive after the response to a later
        // renewal.
        if !last_writes.get(&key, now).is_some_and(|last| last.is_newer_than(&write)) {
            last_writes.insert(key, write, claim.lease, now);
        }
    }

    pub(crate) fn forget(&self, claim: &Claim) {
        self.last_writes.lock().remove(&key(claim));
    }
}

fn key(claim: &Claim) -> (Name, Owner) {
    (claim.name.clone(), claim.owner)
}
