//! The lock algorithm on etcd: acquire, renew and release.
//!
//! As in etcd's own `concurrency.Mutex`, a claim is a key with a lease below the lock's prefix, and the oldest key
//! holds the lock. The revision that created the key is the fencing token.
//!
//! ```text
//! acquire   Txn: put the key with a lease. If older keys exist, watch until they are deleted.
//! renew     LeaseKeepAlive, and a read that confirms that the key still exists.
//! release   Delete the key.
//! ```
//!
//! The transactions are at the end of this file. `backend/position.rs` finds the position of an existing key,
//! `backend/long_queue.rs` limits what a waiter watches, and `backend/release.rs` decides whether a lease can be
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
    connection::error::{self, Failure, Outcome},
    keys::Keys,
    lease::Lease,
    queue::{self, Enqueued, has_uncontended, is_empty, newest_two, own_and_holder, put},
    requests::Requests,
    requests::{
        batches::Write,
        claims::ClaimState,
        notifications::{notification, watched_queues::Subscription},
        position::QueuePosition,
        renewals::{Holder, Renewed},
    },
    stored_claim::StoredClaim,
};

impl Requests {
    /// Adds the claim to the queue, and grants the lock if no older key conflicts with the claim.
    ///
    /// If the lock is busy, a claim that wants to wait watches the queue, and any other claim leaves the queue.
    pub(crate) async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        self.batches().in_order(claim).await;
        let keys = &self.keys(claim);
        // Subscribe first if the queue is already watched. A subscription that exists before the claim's key is created
        // is certain to report all older keys.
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
            // A repeated request normally renews the lease. Skip that renewal if possible, so that it does not delay
            // the hand-over.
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

    /// Returns the claim's position in the queue, first creating its key if necessary.
    ///
    /// `is_repeated` means that a waiting claim is asking again, so its lease is due for renewal.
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

    /// Obtains a lease, creates the claim's key and records the result. Returns `None` if the position is not known
    /// yet.
    async fn enqueue(
        &self,
        claim: &Claim,
        keys: &Keys,
        is_watched: bool,
    ) -> Result<Option<QueuePosition>, Failure> {
        let state = match self.claims.get(claim) {
            // An earlier request to create the key was not answered. Renew the same lease and repeat that request,
            // which is safe.
            Some(state) => match self.rpc().keep_alive(state.lease).await? {
                Some(lease) => ClaimState { in_doubt: true, ..ClaimState::new(lease) },
                None => return Ok(self.forget_expired(claim)),
            },
            None => ClaimState::new(self.leases.take(self.rpc(), claim.lease).await?),
        };
        // Record the claim before creating its key, so that a release finds the claim even if this future is dropped.
        self.claims.set(claim, state);
        let answer = match self.create_key(claim, keys, state.lease, is_watched).await {
            Ok(answer) => answer,
            Err(failure) if failure.outcome == Outcome::LeaseExpired => return Ok(self.forget_expired(claim)),
            Err(failure) => {
                // Keep the lease if the key may exist. Otherwise the claim's next request could find the key and be
                // granted the lock while the lease is being revoked in the background.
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
                // The lock was busy a moment ago, so more claims will probably follow. A watch lets each of them join
                // with one request instead of two, and without a scan of the deleted keys.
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

    /// Sends the transactions that create the claim's key.
    ///
    /// An exclusive claim first tries to take a free lock, possibly as part of a batch. If the lock is taken and the
    /// claim wants to wait, a second transaction adds the claim to the queue.
    async fn create_key(
        &self,
        claim: &Claim,
        keys: &Keys,
        lease: Lease,
        is_watched: bool,
    ) -> Result<Enqueued, Failure> {
        let value = || StoredClaim::new(claim, lease).to_string();
        let send = async |request| queue::enqueued(keys, &self.rpc().txn(request).await?);
        let is_part = claim.shares != Shares::ALL;
        // A new claim joins a watched queue directly, because checking whether the queue is empty would make etcd scan
        // the deleted keys of all earlier waiters.
        let joins_at_once = is_part || claim.fresh && is_watched;
        if !joins_at_once {
            // `_turn` keeps a permit while this claim sends its own request, so that concurrent claims form a batch.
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
        // This shared claim does not want to wait, so create its key only if enough shares are free.
        loop {
            let present = self.rpc().get(&keys.queue, queue::all()).await?;
            let Some(request) = queue::enqueue_if_it_fits(keys, value(), lease, &present)? else {
                return Ok(Enqueued::Taken(None));
            };
            match send(request).await? {
                // Another claim has joined since the read. Try again, because enough shares may still be free.
                Enqueued::Taken(_) => {}
                answer => return Ok(answer),
            }
        }
    }

    /// Keeps the lease alive, and confirms that the claim's key still holds the lock.
    pub(crate) async fn renew(&self, claim: &Claim) -> Result<Renewal> {
        let keys = self.keys(claim);
        let known = self.claims.get(claim).filter(|state| state.created.is_some());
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

    /// Sends the two requests of a renewal at the same time, and returns the renewed lease and the keys that hold the
    /// lock.
    ///
    /// If both requests succeed, the claim still holds the lock. Their order does not matter, because the key lives as
    /// long as its lease unless an operator intervenes.
    async fn keep_alive_and_read(
        &self,
        claim: &Claim,
        keys: &Keys,
        known: Option<ClaimState>,
    ) -> Result<(Option<Lease>, GetResponse)> {
        let Some(ClaimState { lease, created: Some(created), is_uncontended, is_held, .. }) = known else {
            return Ok((None, self.rpc().get(&keys.queue, queue::holders(claim.shares)).await?));
        };
        // Once a claim has been granted, it holds the lock for as long as its key exists. There is then no need to read
        // the other keys, of which there may be thousands.
        let (from, options) = match (is_uncontended, is_held) {
            (true, _) => (&keys.uncontended, GetOptions::new()),
            (false, true) => (&keys.own, GetOptions::new()),
            (false, false) => (&keys.queue, queue::holders(claim.shares)),
        };
        // `_turn` keeps a permit while this claim sends its own request, so that concurrent claims form a batch.
        let mut _turn = None;
        if (is_uncontended || is_held) && !lease.needs_check {
            match self.renewals().join(claim, || Holder { key: from.clone(), lease }).await? {
                Batched::Answered(Renewed::Yes(lease, read)) => return Ok((Some(lease), read)),
                Batched::Answered(Renewed::Unconfirmed) => round_trip_done(),
                Batched::Alone(turn) => _turn = Some(turn),
            }
        }
        let rpc = self.rpc();
        // Boxing this future saves memory in the renewals that are waiting for a batch.
        let alone =
            Box::pin(async { try_join!(rpc.keep_claim_alive(lease, created), rpc.get(from, options)) });
        Ok(alone.await?)
    }

    /// Deletes the claim's key. The next waiter sees the deletion through its watch.
    pub(crate) async fn release(&self, claim: &Claim) -> Result<Release> {
        self.batches().in_order(claim).await;
        let existed = self.delete(claim, &self.keys(claim)).await?;
        Ok(if existed { Release::Removed } else { Release::Absent })
    }

    /// Deletes the claim's key, and recycles or revokes its lease. Returns `true` if the key existed.
    async fn delete(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let state = self.claims.get(claim);
        let mut turn = None;
        if state.is_some_and(|state| state.is_uncontended) {
            match self.batches().join(claim, || Write::release(keys)).await.map_err(error::batch_failed)? {
                Batched::Answered(_) => return self.end_lease(claim, true).await.map(|_| true),
                Batched::Alone(alone) => turn = Some(alone),
            }
        }
        // If this client does not know the claim, ask etcd to return the deleted key, which contains the lease ID.
        let options =
            if state.is_some() { DeleteOptions::new() } else { DeleteOptions::new().with_prev_key() };
        let answer = if state.is_some_and(|state| state.created.is_some() && !state.is_uncontended) {
            self.rpc().delete(&keys.own, &options).await?
        } else {
            match self.rpc().txn(dequeue(keys, &options)).await?.op_responses().pop() {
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

/// Builds a transaction that creates the uncontended key if the queue is empty, and otherwise writes nothing.
fn enqueue_if_free(keys: &Keys, value: String, lease: Lease) -> Txn {
    Txn::new()
        .when([is_empty(keys)])
        .and_then([put(&keys.uncontended, value, lease)])
        .or_else(own_and_holder(keys))
}

/// Builds a transaction that appends the claim to the queue unless it already has a key, and reads the preceding key.
///
/// `skip_predecessor` omits the read, which gets slower with every key that has been deleted from the queue.
fn join_queue(keys: &Keys, value: String, lease: Lease, skip_predecessor: bool) -> Txn {
    let mut requests = vec![put(&keys.own, value, lease)];
    if !skip_predecessor {
        requests.push(TxnOp::get(&*keys.queue, Some(newest_two())));
    }
    Txn::new()
        .when([
            Compare::create_revision(&*keys.own, CompareOp::Equal, 0),
            // Also check that no abandoned request of this claim has created the uncontended key. A second key would
            // make the claim wait for itself.
            Compare::lease(&*keys.uncontended, CompareOp::NotEqual, lease.id),
        ])
        .and_then(requests)
        .or_else(own_and_holder(keys))
}

/// Builds a transaction that deletes the uncontended key if the claim owns it, and otherwise the claim's own key.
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

/// Returns a busy answer that makes the waiter ask again after a third of its lease. That request renews the lease, so
/// the waiter keeps its place in the queue.
fn busy(notification: Option<Notification>, lease: Lease) -> Attempt {
    Attempt::Busy(Busy::new(notification, lease.length() / 3))
}
