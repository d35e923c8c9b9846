//! Finds the position of a claim's key in the queue, and keeps the key's lease alive while the claim waits.

use std::time::Duration;

use etcd_client::KeyValue;
use lock_core::backend::{Claim, Moment};
use tokio::try_join;

use super::{
    Requests,
    claims::ClaimState,
    notifications::{queue_view::Position, watched_queues::Subscription},
};
use crate::{
    connection::error::{self, Failure},
    keys::Keys,
    lease::Lease,
    queue,
};

/// The position of a claim in the queue.
pub(crate) enum QueuePosition {
    /// The claim holds the lock.
    Holds(ClaimState),
    /// The claim is waiting behind another claim. The number is the creation revision of its key.
    Behind(ClaimState, i64),
    /// The claim did not join the queue, because the lock is taken and the claim does not want to wait. Contains the
    /// duration of the holder's lease, if known.
    Absent(Option<Duration>),
}

impl Requests {
    /// Asks the server for the position of the claim's key, and renews the lease at the same time unless `skip_renewal`
    /// is set. Returns `None` if the claim has expired.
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
                if skip_renewal { Ok(Some(lease)) } else { self.rpc().keep_claim_alive(lease, created).await }
            },
            self.rpc().get(&keys.queue, queue::own_and_older(created, claim.shares)),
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
            // After a restore from a snapshot, the watch's view of the queue can be at a later revision than the
            // cluster. Every new key then appears to be deleted, so ask the server.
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
    /// If the claim is still waiting, a repeated request renews its lease. If the claim has just obtained the lock, its
    /// lease is renewed only if less than half remains.
    pub(crate) async fn keep_position(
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
                // Read the position about once per lease, so that a missed watch event cannot block the claim forever.
                // To keep this to one request, leave the renewal to the next attempt if enough of the lease remains.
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
            self.subscriptions.rpc.keep_claim_alive(state.lease, created).await?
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

    /// Takes over a claim that another process created or that this process has forgotten, using the lease that is
    /// attached to its key. Returns `None` if the lease has expired.
    pub(crate) async fn adopt(
        &self,
        claim: &Claim,
        keys: &Keys,
        own: &KeyValue,
    ) -> Result<Option<ClaimState>, Failure> {
        if own.lease() == 0 {
            return Err(error::key_overwritten(own.key()));
        }
        // Look up the length first, because only an answer with that length confirms a renewal.
        let Some(found) = self.rpc().time_to_live(own.lease()).await? else { return Ok(None) };
        let lease = Lease::assumed(own.lease(), found.granted_ttl());
        let Some(lease) = self.rpc().keep_alive(lease).await? else { return Ok(None) };
        // Set `in_doubt`, because the process that created the claim may still have requests in flight that use this
        // lease.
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

    /// Gives back a lease that the claim did not need. Revokes the lease if an unanswered request could still use it.
    pub(crate) async fn return_lease(&self, claim: &Claim, state: ClaimState) -> Result<(), Failure> {
        if state.in_doubt {
            self.rpc().revoke(state.lease.id).await?;
        } else {
            self.leases.put(state.lease);
        }
        self.claims.remove(claim);
        Ok(())
    }
}
