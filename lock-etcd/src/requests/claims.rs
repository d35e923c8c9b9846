use std::{collections::HashMap, time::Duration};

use lock_core::{
    Name,
    backend::{Claim, Moment, Mutex, Owner},
};

use super::notifications::queue_view::Blocker;
use crate::lease::Lease;

/// How many claims must accumulate before the claims with expired leases are removed.
const MIN_SWEEP: usize = 1024;

/// The locally known state of this backend's claims.
///
/// This is only a cache of the server's state, except for [`ClaimState::in_doubt`], which the server cannot report.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    claims: HashMap<(Name, Owner), (ClaimState, Option<Blocker>)>,
    sweep_at: usize,
}

/// The last known state of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClaimState {
    pub(crate) lease: Lease,
    /// The revision that created the key, or `None` until the server has confirmed the creation.
    pub(crate) created: Option<i64>,
    /// Whether the key is [`Keys::uncontended`](crate::keys::Keys::uncontended).
    pub(crate) is_uncontended: bool,
    /// Whether a request to create the key was abandoned. Such a request can take effect for as long as the lease
    /// exists, so the lease must be revoked rather than reused for another claim.
    pub(crate) in_doubt: bool,
    /// When the server was last asked for the claim's position in the queue.
    pub(crate) position_read: Moment,
    /// Whether the claim was granted the lock.
    pub(crate) is_held: bool,
}

impl ClaimState {
    /// Returns the state of a claim whose key is about to be created with this lease.
    pub(crate) fn new(lease: Lease) -> Self {
        Self {
            lease,
            created: None,
            is_uncontended: false,
            in_doubt: false,
            position_read: Moment::now(),
            is_held: false,
        }
    }

    /// Returns the time since the server was last asked for the claim's position.
    pub(crate) fn position_age(&self) -> Duration {
        Moment::now().saturating_since(self.position_read)
    }
}

impl Claims {
    pub(crate) fn get(&self, claim: &Claim) -> Option<ClaimState> {
        self.0.lock().claims.get(&key(claim)).map(|(state, _)| *state)
    }

    pub(crate) fn set(&self, claim: &Claim, state: ClaimState) {
        let mut remembered = self.0.lock();
        if remembered.claims.len() >= remembered.sweep_at.max(MIN_SWEEP) {
            remembered.claims.retain(|_, (state, _)| !state.lease.has_expired());
            remembered.sweep_at = remembered.claims.len() * 2;
        }
        remembered.claims.entry(key(claim)).or_insert((state, None)).0 = state;
    }

    /// Returns the key that the claim watches instead of its queue.
    pub(crate) fn blocker(&self, claim: &Claim) -> Option<Blocker> {
        self.0.lock().claims.get(&key(claim))?.1.clone()
    }

    pub(crate) fn set_blocker(&self, claim: &Claim, blocker: Option<Blocker>) {
        if let Some((_, remembered)) = self.0.lock().claims.get_mut(&key(claim)) {
            *remembered = blocker;
        }
    }

    pub(crate) fn remove(&self, claim: &Claim) -> Option<ClaimState> {
        self.0.lock().claims.remove(&key(claim)).map(|(state, _)| state)
    }
}

fn key(claim: &Claim) -> (Name, Owner) {
    (claim.name.clone(), claim.owner)
}
