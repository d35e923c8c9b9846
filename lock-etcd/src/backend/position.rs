//! Finds the position of a claim in the queue of its lock, and creates its key if there is none.

use std::time::Duration;

use etcd_client::KeyValue;
use lock_core::backend::{Claim, Moment};
use tokio::try_join;

use super::EtcdBackend;
use crate::{
    claims::ClaimState,
    error::{self, Failure},
    keys::Keys,
    lease::Lease,
    queue,
    queue_view::Position,
    watched_queues::Subscription,
};

/// The position of a claim in the queue.
pub(crate) enum QueuePosition {
    /// The claim holds the lock.
    Holds(ClaimState),
    /// The claim waits behind another one. This revision created its key.
    Behind(ClaimState, i64),
    /// The claim is not in the queue, because the lock is taken and it does not wait. Has the length of the
    /// holder's lease, if it is known.
    Absent(Option<Duration>),
}

impl EtcdBackend {
    /// Reads the position of a claim whose key was created. Renews the lease at the same time, unless
    /// `skip_renewal` is set. Returns `None` if the claim has expired.
    pub(crate) async fn read_position(
        &self,
        claim: &Claim,
        keys: &Keys,
        created: i64,
        lease: Lease,
        skip_renewal: bool,
    ) -> Result<Option<QueuePosition>, Failure> {
        let position_read = Moment::now();
        let (kept, answer) = try_join!(
            async {
                if skip_renewal {
                    Ok(Some(lease))
                } else {
                    self.requests().keep_claim_alive(lease, created).await
                }
            },
            self.requests().get(&keys.queue, queue::own_and_older(created, claim.shares)),
        )?;
        let own = queue::own(keys, &answer).filter(|own| own.create_revision() == created);
        let (Some(own), Some(lease)) = (own, kept) else { return Ok(self.forget_expired(claim)) };
        if own.lease() != lease.id {
            return Err(error::key_overwritten(own.key()));
        }
        let Some(state) = self.claims.get(claim) else { return Ok(None) };
        let state = ClaimState { lease, position_read, ..state };
        self.claims.set(claim, state);
        if queue::fits(answer.kvs()) {
            return Ok(Some(self.hold(claim, state)));
        }
        answer.kvs().iter().try_for_each(queue::require_lease)?;
        Ok(Some(QueuePosition::Behind(state, created)))
    }

    /// Returns the position of a waiting claim as the watch has reported it. Returns `None` if the claim
    /// has expired.
    pub(crate) async fn reported_position(
        &self,
        claim: &Claim,
        keys: &Keys,
        created: i64,
        state: ClaimState,
        subscription: &Subscription,
        is_repeated: bool,
    ) -> Result<Option<QueuePosition>, Failure> {
        if !self.subscriptions.wait_for_key(subscription.clone(), &keys.own, created).await? {
            return self.read_position(claim, keys, created, state.lease, state.lease.is_fresh()).await;
        }
        let position = || subscription.borrow().position(&keys.own, created);
        if position() == Position::Deleted {
            // A view that is ahead of a restored cluster takes every new key for deleted, so ask the server.
            let read = self.read_position(claim, keys, created, state.lease, state.lease.is_fresh()).await?;
            if read.is_some() {
                self.subscriptions.reconnect();
            }
            return Ok(read);
        }
        if let Some(key) = subscription.borrow().older_without_lease(created) {
            return Err(error::key_without_lease(key));
        }
        self.keep_position(claim, keys, created, state, position, is_repeated).await
    }

    /// Keeps a claim at the position that a watch reports. Returns `None` if the claim has expired.
    ///
    /// Renews the lease of a claim that asks again and still waits. A claim that holds the lock now is renewed
    /// only if less than half of its lease is left.
    pub(super) async fn keep_position(
        &self,
        claim: &Claim,
        keys: &Keys,
        created: i64,
        state: ClaimState,
        position: impl Fn() -> Position,
        is_repeated: bool,
    ) -> Result<Option<QueuePosition>, Failure> {
        let skip_renewal = match position() {
            Position::Holds => state.lease.is_usable(),
            _ if !is_repeated => true,
            Position::Behind if state.position_age() > state.lease.length() => {
                // If the watch ever misses an event, no claim waits for longer than this. The lease is
                // renewed only if little of it is left. Otherwise the next request renews it, so that this is
                // a single request, too.
                let skip_renewal = state.lease.can_skip_a_renewal();
                let read = self.read_position(claim, keys, created, state.lease, skip_renewal).await?;
                if matches!(read, Some(QueuePosition::Holds(_))) && position() == Position::Behind {
                    self.subscriptions.reconnect();
                }
                return Ok(read);
            }
            _ => false,
        };
        let lease = if skip_renewal {
            Some(state.lease)
        } else {
            self.subscriptions.requests.keep_claim_alive(state.lease, created).await?
        };
        let Some(lease) = lease else { return Ok(self.forget_expired(claim)) };
        let state = ClaimState { lease, ..state };
        self.claims.set(claim, state);
        Ok(match position() {
            Position::Holds => Some(self.hold(claim, state)),
            Position::Behind | Position::Blocked => Some(QueuePosition::Behind(state, created)),
            Position::Unknown | Position::Deleted => self.forget_expired(claim),
        })
    }

    /// Takes over a claim that another process created, or that this process has forgotten. Its key tells
    /// which lease it has. Returns `None` if the lease has expired.
    pub(crate) async fn adopt(
        &self,
        claim: &Claim,
        keys: &Keys,
        own: &KeyValue,
    ) -> Result<Option<ClaimState>, Failure> {
        if own.lease() == 0 {
            return Err(error::key_overwritten(own.key()));
        }
        let lease = Lease::assumed(own.lease(), 0);
        let (kept, found) =
            try_join!(self.requests().keep_alive(lease), self.requests().time_to_live(lease.id))?;
        let (Some(lease), Some(found)) = (kept, found) else { return Ok(None) };
        let granted = found.granted_ttl();
        let lease = Lease { requested: granted, granted, ..lease };
        // The other process may have requests under way that use this lease.
        let state = ClaimState {
            created: Some(own.create_revision()),
            is_uncontended: keys.is_uncontended(own),
            in_doubt: true,
            ..ClaimState::new(lease)
        };
        self.claims.set(claim, state);
        Ok(Some(state))
    }

    pub(crate) fn hold(&self, claim: &Claim, state: ClaimState) -> QueuePosition {
        let state = ClaimState { is_held: true, ..state };
        self.claims.set(claim, state);
        QueuePosition::Holds(state)
    }

    /// Forgets a claim that has expired. Always returns `None`.
    pub(crate) fn forget_expired(&self, claim: &Claim) -> Option<QueuePosition> {
        self.forget(claim);
        None
    }

    /// Ends the use of a lease whose claim was not created with it.
    pub(crate) async fn return_lease(&self, claim: &Claim, state: ClaimState) -> Result<(), Failure> {
        if state.in_doubt {
            self.requests().revoke(state.lease.id).await?;
        } else {
            self.leases.put(state.lease);
        }
        self.claims.remove(claim);
        Ok(())
    }
}
