use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use lock_core::backend::{Claim, Moment, Mutex, Owner};

/// The longest time by which an acquire is assumed to be delayed. The procedure `release` rejects late acquires for
/// this long.
const MAX_DELAY: Duration = Duration::from_mins(5);

/// Tracks the owners whose acquires may still reach the server.
///
/// A cancelled acquire keeps running in its task. Even after its connection is closed, a slow server or network can
/// still deliver it, and it would then take a lock that nobody uses. The release of such an owner therefore tells the
/// server to reject late acquires.
#[derive(Debug, Default)]
pub(crate) struct PendingAcquires(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of unfinished acquires of each owner.
    in_flight: HashMap<Owner, u32>,
    /// For each owner, the last time that an acquire ended without an answer.
    unanswered: HashMap<Owner, Moment>,
    /// When `unanswered` reaches this length, its expired entries are removed. Otherwise, an owner whose release never
    /// succeeds would stay forever.
    prune_at: usize,
}

/// One acquire or a batch of acquires, which may send several requests. It is in flight until this value is dropped.
#[derive(Debug)]
pub(crate) struct PendingAcquire {
    acquires: Arc<PendingAcquires>,
    owners: Vec<Owner>,
    sent: Arc<AtomicBool>,
    unanswered: AtomicU32,
}

impl PendingAcquires {
    /// Starts tracking an acquire of these claims. `sent` records whether a request was sent.
    pub(crate) fn begin(self: &Arc<Self>, claims: &[Claim], sent: Arc<AtomicBool>) -> PendingAcquire {
        let owners: Vec<_> = claims.iter().map(|claim| claim.owner).collect();
        let mut state = self.0.lock();
        for owner in &owners {
            *state.in_flight.entry(*owner).or_default() += 1;
        }
        PendingAcquire { acquires: self.clone(), owners, sent, unanswered: AtomicU32::new(0) }
    }

    pub(crate) fn contains(&self, owner: Owner) -> bool {
        let state = self.0.lock();
        state.in_flight.contains_key(&owner) || state.unanswered.contains_key(&owner)
    }

    /// Forgets an owner after its release, because the server now rejects its late acquires.
    pub(crate) fn forget(&self, owner: Owner) {
        self.0.lock().unanswered.remove(&owner);
    }
}

impl State {
    fn add_unanswered(&mut self, owner: Owner, now: Moment) {
        if self.unanswered.len() >= self.prune_at {
            self.unanswered.retain(|_, at| now.saturating_since(*at) < MAX_DELAY);
            self.prune_at = 2 * self.unanswered.len();
        }
        self.unanswered.insert(owner, now);
    }
}

impl PendingAcquire {
    /// Records that a request is about to be sent.
    pub(crate) fn set_sent(&self) {
        self.sent.store(true, Relaxed);
        self.unanswered.fetch_add(1, Relaxed);
    }

    /// Records that the server has answered a request.
    pub(crate) fn set_answered(&self) {
        self.unanswered.fetch_sub(1, Relaxed);
    }
}

impl Drop for PendingAcquire {
    fn drop(&mut self) {
        let mut state = self.acquires.0.lock();
        for owner in &self.owners {
            if self.unanswered.load(Relaxed) > 0 {
                state.add_unanswered(*owner, Moment::now());
            }
            if let Entry::Occupied(mut count) = state.in_flight.entry(*owner) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::Name;

    use super::*;

    fn claim(owner: Owner) -> [Claim; 1] {
        [Claim::new(Name::new("a").unwrap(), owner, Duration::from_secs(1))]
    }

    #[test]
    fn an_owner_is_pending_until_all_its_requests_are_answered() {
        let (acquires, owner) = (Arc::new(PendingAcquires::default()), Owner::from_bytes([1; 16]));
        let (unsent, answered, given_up) = (
            acquires.begin(&claim(owner), Arc::default()),
            acquires.begin(&claim(owner), Arc::default()),
            acquires.begin(&claim(owner), Arc::default()),
        );
        answered.set_sent();
        answered.set_answered();
        given_up.set_sent();
        drop((unsent, answered));
        assert!(acquires.contains(owner), "one acquire is in flight");
        drop(given_up);
        assert!(acquires.contains(owner), "its request may still arrive");
        let late = acquires.begin(&claim(owner), Arc::default());
        acquires.forget(owner);
        drop(late);
        assert!(!acquires.contains(owner));
    }

    #[test]
    fn unanswered_acquires_are_pruned_by_age_and_not_by_number() {
        let acquires = Arc::new(PendingAcquires::default());
        let owners = (0..20_000_u128).map(|number| Owner::from_bytes(number.to_be_bytes()));
        for owner in owners.clone() {
            acquires.begin(&claim(owner), Arc::default()).set_sent();
        }
        assert_eq!(owners.filter(|owner| acquires.contains(*owner)).count(), 20_000);

        let (mut state, later) = (acquires.0.lock(), Moment::now() + MAX_DELAY);
        for number in 20_000..40_000_u128 {
            state.add_unanswered(Owner::from_bytes(number.to_be_bytes()), later);
        }
        assert_eq!(state.unanswered.len(), 20_000);
    }
}
