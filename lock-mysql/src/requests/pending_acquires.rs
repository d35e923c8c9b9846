use std::{
    collections::{HashMap, HashSet},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use lock_core::backend::{Claim, Mutex, Owner};
use tokio::sync::Notify;

/// The maximum number of entries in each of `State::unsent` and `State::releases`.
const MAX_OWNERS: usize = 10_000;

/// Tracks the acquires that are still in flight.
///
/// A cancelled acquire keeps running in its task, so the claim's release must wait for it to end. Otherwise the release
/// could find nothing to remove, and the acquire would then take a lock that nobody uses.
#[derive(Debug, Default)]
pub(crate) struct PendingAcquires {
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    counts: HashMap<Owner, usize>,
    /// The owners whose acquires were cancelled before anything was sent. Their release needs no request.
    unsent: HashSet<Owner>,
    /// See [`PendingAcquires::begin_release`].
    releases: HashMap<Owner, Arc<AtomicBool>>,
}

/// One acquire or a batch of acquires, which counts as in flight until this value is dropped.
#[derive(Debug)]
pub(crate) struct PendingAcquire {
    acquires: Arc<PendingAcquires>,
    /// Each owner, with `true` if no earlier request for that owner can have reached the server.
    owners: Vec<(Owner, bool)>,
    lease: Duration,
    sent: Arc<AtomicBool>,
}

impl PendingAcquires {
    /// Starts tracking an acquire of these claims, which must have the same lease. `sent` records whether a request was
    /// sent.
    pub(crate) fn begin(self: &Arc<Self>, claims: &[Claim], sent: Arc<AtomicBool>) -> PendingAcquire {
        let mut state = self.state.lock();
        let begin = |claim: &Claim| {
            state.releases.remove(&claim.owner);
            let unknown = state.unsent.remove(&claim.owner) || claim.fresh;
            let count = state.counts.entry(claim.owner).or_default();
            *count += 1;
            (claim.owner, unknown && *count == 1)
        };
        let owners = claims.iter().map(begin).collect();
        PendingAcquire { acquires: self.clone(), owners, lease: claims[0].lease, sent }
    }

    /// Returns `true` if this owner has an acquire in flight, or if all of its acquires ended without being sent.
    pub(crate) fn contains(&self, owner: Owner) -> bool {
        let state = self.state.lock();
        state.counts.contains_key(&owner) || state.unsent.contains(&owner)
    }

    /// Waits until all acquires of this owner have ended. Returns `false` if none was ever sent.
    pub(crate) async fn wait_for_end(&self, owner: Owner) -> bool {
        while self.state.lock().counts.contains_key(&owner) {
            let mut ended = pin!(self.ended.notified());
            // Register for the wake-up before checking again, so that an acquire that ends in between is not missed.
            ended.as_mut().enable();
            if self.state.lock().counts.contains_key(&owner) {
                ended.await;
            }
        }
        !self.state.lock().unsent.remove(&owner)
    }

    /// Returns a flag that all attempts of this owner's release share. If an attempt succeeds after its timeout, it
    /// sets the flag, so that the retry can skip its request. A new acquire by the owner discards the flag.
    pub(crate) fn begin_release(&self, owner: Owner) -> Arc<AtomicBool> {
        let releases = &mut self.state.lock().releases;
        if releases.len() >= MAX_OWNERS {
            releases.clear();
        }
        releases.entry(owner).or_default().clone()
    }

    pub(crate) fn end_release(&self, owner: Owner) {
        self.state.lock().releases.remove(&owner);
    }
}

impl PendingAcquire {
    pub(crate) fn lease(&self) -> Duration {
        self.lease
    }

    /// Records that a request is about to be sent.
    pub(crate) fn set_sent(&self) {
        self.sent.store(true, Relaxed);
    }
}

impl Drop for PendingAcquire {
    fn drop(&mut self) {
        let mut state = self.acquires.state.lock();
        for (owner, first) in &self.owners {
            let Some(count) = state.counts.get_mut(owner) else { continue };
            *count -= 1;
            if *count > 0 {
                continue;
            }
            state.counts.remove(owner);
            if *first && !self.sent.load(Relaxed) {
                if state.unsent.len() >= MAX_OWNERS {
                    state.unsent.clear();
                }
                state.unsent.insert(*owner);
            }
        }
        self.acquires.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::Future,
        pin::pin,
        slice::from_ref,
        task::{Context, Waker},
    };

    use lock_core::Name;

    use super::*;

    fn claim() -> Claim {
        Claim::new(Name::new("a").unwrap(), Owner::from_bytes([1; 16]), Duration::from_secs(1))
    }

    #[tokio::test]
    async fn a_release_waits_only_for_acquires_of_its_owner() {
        let (acquires, claim) = (Arc::new(PendingAcquires::default()), claim());
        assert!(acquires.wait_for_end(claim.owner).await);
        let (first, second) = (
            acquires.begin(from_ref(&claim), Arc::default()),
            acquires.begin(from_ref(&claim), Arc::default()),
        );
        acquires.wait_for_end(Owner::from_bytes([2; 16])).await;
        let mut ended = pin!(acquires.wait_for_end(claim.owner));
        let mut context = Context::from_waker(Waker::noop());
        assert!(ended.as_mut().poll(&mut context).is_pending());
        drop(first);
        assert!(ended.as_mut().poll(&mut context).is_pending());
        drop(second);
        assert!(ended.await);
        assert!(acquires.state.lock().counts.is_empty());
    }

    #[tokio::test]
    async fn an_owner_that_was_never_sent_is_unknown_to_the_server() {
        let (acquires, claim) = (Arc::new(PendingAcquires::default()), claim());
        let (fresh, repeated) = (claim.clone().fresh(true), claim.fresh(false));
        let owner = fresh.owner;
        drop(acquires.begin(from_ref(&fresh), Arc::default()));
        drop(acquires.begin(from_ref(&repeated), Arc::default()));
        assert!(!acquires.wait_for_end(owner).await);
        assert!(acquires.wait_for_end(owner).await, "this is forgotten then");
        drop(acquires.begin(from_ref(&repeated), Arc::default()));
        assert!(acquires.wait_for_end(owner).await, "an earlier request may have been sent");
        drop(acquires.begin(from_ref(&fresh), Arc::default()));
        acquires.begin(from_ref(&repeated), Arc::default()).set_sent();
        assert!(acquires.wait_for_end(owner).await);
    }
}
