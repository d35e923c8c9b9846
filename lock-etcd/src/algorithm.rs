//! The lock algorithm on etcd: acquire, renew and release.
//!
//! As in etcd's own `concurrency.Mutex`, a claim is a key with a lease below the lock's prefix, and the oldest key holds
//! the lock. The revision that created the key is the fencing token.
//!
//! ```text
//! acquire   Txn: put the key with a lease. If older keys exist, watch until they are deleted.
//! renew     LeaseKeepAlive, and a read that confirms that the key still exists.
//! release   Delete the key.
//! ```
//!
//! The transactions are at the end of this file. `backend/position.rs` tracks a claim across repeated and unanswered
//! requests, `backend/long_queue.rs` limits what it watches, and `backend/release.rs` decides whether its lease can be
//! reused.

use etcd_client::{Compare, CompareOp, DeleteOptions, GetOptions, GetResponse, Txn, TxnOp, TxnOpResponse};
use lock_core::{
    ErrorKind, FencingToken, Result,
    backend::{
        Attempt, Batched, Busy, Claim, Grant, Notification, Release, Renewal, Shares, round_trip_done,
    },
};
use tokio::try_join;

use crate::{
    backend::{EtcdBackend, position::QueuePosition},
    batch::Write,
    claims::ClaimState,
    error::{self, Failure, Outcome},
    keys::Keys,
    lease::Lease,
    notifications::notification,
    queue::{self, Enqueued, has_uncontended, is_empty, newest_two, own_and_holder, put},
    renewal_batch::{Holder, Renewed},
    stored_claim::StoredClaim,
    watched_queues::Subscription,
};

impl EtcdBackend {
    /// Puts the claim into the queue, and grants the lock if no older key is in the way. Otherwise watches the queue, or
    /// leaves it if the claim does not want to wait.
    pub(crate) async fn acquire_claim(&self, claim: &Claim) -> Result<Attempt> {
        self.batches().in_order(claim).await;
        let keys = &self.keys(claim);
        // If the subscription exists before the claim's key is created, it has all keys that are older.
        let mut subscription = if claim.queue { self.subscriptions.existing(&keys.queue) } else { None };
        let mut is_repeated = self.claims.get(claim).is_some();
        if is_repeated
            && claim.queue
            && let Some(blocker) = self.claims.blocker(claim)
        {
            if let Some((notification, lease)) = self.stay_behind(claim, keys, blocker).await? {
                return Ok(busy(Some(notification), lease));
            }
            subscription = self.subscriptions.subscribe(&keys.queue).await?;
            // A repeated request renews the lease. That could delay the claim's turn, so it is left out if possible.
            is_repeated = self.claims.get(claim).is_some_and(|state| !state.lease.can_skip_a_renewal());
        }
        loop {
            match self.ensure_enqueued(claim, keys, subscription.as_ref(), is_repeated).await? {
                QueuePosition::Holds(state) => return Ok(Attempt::Held(grant(state)?)),
                QueuePosition::Absent(holder) => {
                    return Ok(Attempt::Busy(Busy::new(None, holder.unwrap_or(claim.lease))));
                }
                QueuePosition::Behind(state, _) if !claim.queue => {
                    self.delete(claim, keys).await?;
                    return Ok(Attempt::Busy(Busy::new(None, state.lease.length())));
                }
                QueuePosition::Behind(state, created) => {
                    if let Some(subscription) = subscription {
                        let blocker = subscription.borrow().blocker(created);
                        if let Some(blocker) = blocker {
                            drop(subscription);
                            return Ok(busy(self.watch_blocker(claim, keys, blocker).await?, state.lease));
                        }
                        let notification = notification(subscription, keys.clone(), created);
                        return Ok(busy(Some(notification), state.lease));
                    }
                    subscription = self.subscriptions.subscribe(&keys.queue).await?;
                    if subscription.is_none() {
                        return Ok(busy(None, state.lease));
                    }
                    is_repeated = false;
                }
            }
        }
    }

    /// Finds the claim's position. If its key does not exist, creates it.
    ///
    /// A claim is `is_repeated` if this is not its first request.
    async fn ensure_enqueued(
        &self,
        claim: &Claim,
        keys: &Keys,
        subscription: Option<&Subscription>,
        is_repeated: bool,
    ) -> Result<QueuePosition, Failure> {
        loop {
            let position = if let Some(state) = self.claims.get(claim)
                && let Some(created) = state.created
            {
                if let Some(subscription) = subscription.filter(|_| !state.is_held && !state.is_uncontended) {
                    self.reported_position(claim, keys, created, state, subscription, is_repeated).await?
                } else {
                    self.read_position(claim, keys, created, state.lease, state.lease.is_fresh()).await?
                }
            } else {
                self.enqueue(claim, keys, subscription.is_some()).await?
            };
            if let Some(position) = position {
                return Ok(position);
            }
        }
    }

    /// Creates the key of the claim, with a lease of its own. Returns `None` if the caller must look again.
    async fn enqueue(
        &self,
        claim: &Claim,
        keys: &Keys,
        is_watched: bool,
    ) -> Result<Option<QueuePosition>, Failure> {
        let state = match self.claims.get(claim) {
            // An earlier request was not answered. Repeating it is safe.
            Some(state) => match self.requests().keep_alive(state.lease).await? {
                Some(lease) => ClaimState { in_doubt: true, ..ClaimState::new(lease) },
                None => return Ok(self.forget_expired(claim)),
            },
            None => ClaimState::new(self.leases.take(self.requests(), claim.lease).await?),
        };
        // From here on, a release finds the claim, even if this future is dropped.
        self.claims.set(claim, state);
        let answer = match self.create_key(claim, keys, state.lease, is_watched).await {
            Ok(answer) => answer,
            Err(failure) if failure.outcome == Outcome::LeaseExpired => return Ok(self.forget_expired(claim)),
            Err(failure) => {
                // If the claim may have a key, it keeps its lease. Otherwise its next request could find the key and
                // hold the lock, while the lease is revoked in the background.
                if failure.outcome == Outcome::Refused
                    && !state.in_doubt
                    && failure.error.kind() != ErrorKind::ForeignData
                {
                    self.forget(claim);
                }
                return Err(failure);
            }
        };
        let set_created = |created, is_uncontended| {
            let state = ClaimState { created: Some(created), is_uncontended, ..state };
            self.claims.set(claim, state);
            state
        };
        match answer {
            Enqueued::Uncontended(created) => Ok(Some(self.hold(claim, set_created(created, true)))),
            Enqueued::Created(created) if claim.queue => {
                set_created(created, false);
                Ok(None)
            }
            Enqueued::Created(created) => Ok(Some(self.hold(claim, set_created(created, false)))),
            Enqueued::First(created) => {
                // The lock was taken a moment ago, so more claims will probably follow. With a watch, each of them
                // needs one request instead of two, and does not scan the deleted keys.
                self.subscriptions.start_watch(&keys.queue);
                Ok(Some(self.hold(claim, set_created(created, false))))
            }
            Enqueued::Behind(created) => {
                Ok(Some(QueuePosition::Behind(set_created(created, false), created)))
            }
            Enqueued::Existing(own) if own.lease() == state.lease.id => {
                set_created(own.create_revision(), keys.is_uncontended(&own));
                Ok(None)
            }
            Enqueued::Existing(own) => {
                self.return_lease(claim, state).await?;
                self.adopt(claim, keys, &own).await.map(|_| None)
            }
            Enqueued::Taken(holder) => {
                self.return_lease(claim, state).await?;
                Ok(Some(QueuePosition::Absent(holder)))
            }
        }
    }

    /// Creates the claim's key, when [`ensure_enqueued`](Self::ensure_enqueued) finds that it has none.
    ///
    /// A claim first tries to take a free lock, in a batch if there is one. If the lock is taken, it joins the queue.
    async fn create_key(
        &self,
        claim: &Claim,
        keys: &Keys,
        lease: Lease,
        is_watched: bool,
    ) -> Result<Enqueued, Failure> {
        let value = || StoredClaim::new(claim, lease).to_string();
        let send = async |request| queue::enqueued(keys, &self.requests().txn(request).await?);
        let is_part = claim.shares != Shares::ALL;
        // A new claim joins a watched queue at once. Asking whether it is empty would scan the deleted keys of all
        // claims that have waited there.
        let joins_at_once = is_part || claim.fresh && is_watched;
        if !joins_at_once {
            let mut _turn = None;
            if claim.fresh {
                let joined = self.batches().join(claim, || Write::acquire(keys, value(), lease));
                match joined.await.map_err(error::batch_failed)? {
                    Batched::Answered(created) => return Ok(Enqueued::Uncontended(created)),
                    Batched::Alone(turn) => _turn = Some(turn),
                }
            }
            match send(enqueue_if_free(keys, value(), lease)).await? {
                Enqueued::Created(created) => return Ok(Enqueued::Uncontended(created)),
                Enqueued::Taken(_) if claim.queue => {}
                answer => return Ok(answer),
            }
        }
        if claim.queue {
            return send(join_queue(keys, value(), lease, is_watched || is_part)).await;
        }
        // The claim wants a share and does not wait, so it gets a key only if there is room for it.
        loop {
            let present = self.requests().get(&keys.queue, queue::all()).await?;
            let Some(request) = queue::enqueue_if_it_fits(keys, value(), lease, &present)? else {
                return Ok(Enqueued::Taken(None));
            };
            match send(request).await? {
                // Another claim was faster, and there may be room beside it.
                Enqueued::Taken(_) => {}
                answer => return Ok(answer),
            }
        }
    }

    /// Keeps the lease alive, and confirms that the claim's key still holds the lock.
    pub(crate) async fn renew_claim(&self, claim: &Claim) -> Result<Renewal> {
        let keys = self.keys(claim);
        let known = self.claims.get(claim).filter(|state| state.created.is_some());
        if let Some(state) = known {
            self.requests().connections.pending.renewing(state.lease);
        }
        let (kept, oldest) = self.keep_alive_and_read(claim, &keys, known).await?;
        let Some(own) = queue::held(&keys, &oldest) else { return Ok(self.forget_lost(claim)) };
        let lease = match known {
            Some(state) if state.created != Some(own.create_revision()) => return Ok(self.forget_lost(claim)),
            Some(state) if state.lease.id != own.lease() => {
                return Err(error::key_overwritten(own.key()).into());
            }
            Some(state) => {
                if let Some(lease) = kept {
                    self.claims.set(claim, ClaimState { lease, ..state });
                }
                kept
            }
            None => self.adopt(claim, &keys, own).await?.map(|state| state.lease),
        };
        let is_evicted = StoredClaim::parse(own.value()).is_some_and(|value| value.is_evicted);
        Ok(match lease {
            None => self.forget_lost(claim),
            Some(_) if is_evicted => Renewal::Evicted,
            Some(lease) => Renewal::Kept(lease.into()),
        })
    }

    /// Sends the two requests of a renewal at the same time, and returns the renewed lease and the keys that hold the lock.
    ///
    /// If both succeed, the claim is held: only an operator could remove the key without its lease, or the lease without
    /// its key.
    async fn keep_alive_and_read(
        &self,
        claim: &Claim,
        keys: &Keys,
        known: Option<ClaimState>,
    ) -> Result<(Option<Lease>, GetResponse)> {
        let Some(ClaimState { lease, created: Some(created), is_uncontended, is_held, .. }) = known else {
            return Ok((None, self.requests().get(&keys.queue, queue::holders(claim.shares)).await?));
        };
        // A claim that held the lock once holds it for as long as its key exists. So the other keys, of which there
        // may be thousands, are not read.
        let (from, options) = match (is_uncontended, is_held) {
            (true, _) => (&keys.uncontended, GetOptions::new()),
            (false, true) => (&keys.own, GetOptions::new()),
            (false, false) => (&keys.queue, queue::holders(claim.shares)),
        };
        let mut _turn = None;
        if (is_uncontended || is_held) && !lease.needs_check {
            match self.renewals().join(claim, || Holder { key: from.clone(), lease }).await? {
                Batched::Answered(Renewed::Yes(lease, read)) => return Ok((Some(lease), read)),
                Batched::Answered(Renewed::Unconfirmed) => round_trip_done(),
                Batched::Alone(turn) => _turn = Some(turn),
            }
        }
        let requests = self.requests();
        // Boxed, so that the renewals that wait for a batch stay small.
        let alone = Box::pin(async {
            try_join!(requests.keep_claim_alive(lease, created), requests.get(from, options))
        });
        Ok(alone.await?)
    }

    /// Deletes the claim's key. The next waiter learns of that from its watch.
    pub(crate) async fn release_claim(&self, claim: &Claim) -> Result<Release> {
        self.batches().in_order(claim).await;
        let existed = self.delete(claim, &self.keys(claim)).await?;
        Ok(if existed { Release::Removed } else { Release::Absent })
    }

    /// Deletes the claim's key, and ends the use of its lease. Returns `true` if the key existed.
    async fn delete(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let state = self.claims.get(claim);
        let mut turn = None;
        if state.is_some_and(|state| state.is_uncontended) {
            match self.batches().join(claim, || Write::release(keys)).await.map_err(error::batch_failed)? {
                Batched::Answered(_) => return self.end_lease(claim, true).await.map(|_| true),
                Batched::Alone(alone) => turn = Some(alone),
            }
        }
        // If the claim is unknown here, its key tells which lease it has.
        let options =
            if state.is_some() { DeleteOptions::new() } else { DeleteOptions::new().with_prev_key() };
        let answer = if state.is_some_and(|state| state.created.is_some() && !state.is_uncontended) {
            self.requests().delete(&keys.own, &options).await?
        } else {
            match self.requests().txn(dequeue(keys, &options)).await?.op_responses().pop() {
                Some(TxnOpResponse::Delete(answer)) => answer,
                _ => return Err(error::unexpected_answer()),
            }
        };
        drop(turn);
        let existed = answer.deleted() > 0
            || state.is_some_and(|state| state.is_uncontended) && self.delete_overwritten(keys).await?;
        if !self.end_lease(claim, existed).await?
            && let Some(own) = answer.prev_kvs().first().filter(|own| own.lease() != 0)
        {
            self.leases.revoke(Lease::assumed(own.lease(), 1));
        }
        Ok(existed)
    }

    fn forget_lost(&self, claim: &Claim) -> Renewal {
        self.forget(claim);
        Renewal::Lost
    }
}

/// Creates the uncontended key if the queue is empty. Otherwise leaves nothing on the server.
fn enqueue_if_free(keys: &Keys, value: String, lease: Lease) -> Txn {
    Txn::new()
        .when([is_empty(keys)])
        .and_then([put(&keys.uncontended, value, lease)])
        .or_else(own_and_holder(keys))
}

/// Appends the claim to the queue unless it already has a key, and reads the preceding key in the same round trip.
///
/// With `skip_predecessor`, the key before it is not read. That read costs the server more, the more keys
/// have been created and deleted in the queue.
fn join_queue(keys: &Keys, value: String, lease: Lease, skip_predecessor: bool) -> Txn {
    let mut requests = vec![put(&keys.own, value, lease)];
    if !skip_predecessor {
        requests.push(TxnOp::get(&*keys.queue, Some(newest_two())));
    }
    Txn::new()
        .when([
            Compare::create_revision(&*keys.own, CompareOp::Equal, 0),
            // A request that was given up may have created this one. The claim would wait behind itself.
            Compare::lease(&*keys.uncontended, CompareOp::NotEqual, lease.id),
        ])
        .and_then(requests)
        .or_else(own_and_holder(keys))
}

/// Deletes the uncontended key if it is the claim's, and otherwise the claim's key in the queue.
fn dequeue(keys: &Keys, options: &DeleteOptions) -> Txn {
    Txn::new()
        .when(has_uncontended(keys))
        .and_then([TxnOp::delete(&*keys.uncontended, Some(options.clone()))])
        .or_else([TxnOp::delete(&*keys.own, Some(options.clone()))])
}

fn grant(state: ClaimState) -> Result<Grant, Failure> {
    let created = state.created.and_then(|created| u64::try_from(created).ok());
    let token = FencingToken::new(created.ok_or_else(error::unexpected_answer)?);
    Ok(Grant::new(token, state.lease.into()))
}

/// A waiting claim has a lease, too. It asks again after a third of that lease, and so keeps its place in the
/// queue.
fn busy(notification: Option<Notification>, lease: Lease) -> Attempt {
    Attempt::Busy(Busy::new(notification, lease.length() / 3))
}
