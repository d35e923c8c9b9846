use std::{
    collections::{HashMap, HashSet},
    fmt, slice,
    sync::{Arc, atomic::AtomicBool},
};

use lock_core::{
    FencingToken, Result,
    backend::{Attempt, Batch, Batched, Batches, Claim, Grant, Moment, Owner, Release},
};

use crate::{
    Class, Dialect, Failure, Retries, Retry, is_shared, lease, place::Place, request::is_small,
    runtime_shut_down, start, with_round_trips,
};

/// The requests with which [`LockBatches`] acquires and releases locks.
pub trait LockRequests: Retry + fmt::Debug + Send + 'static {
    /// Tracks an acquire in flight, so that it cannot take effect after the claim's release.
    type Pending: Send + Sync + 'static;

    /// Starts tracking an acquire of these claims. The backend must set `sent` before it sends a request.
    fn begin(&self, claims: &[Claim], sent: Arc<AtomicBool>) -> Self::Pending;

    /// Returns `false` if an earlier request of this claim may still arrive, or its lock is known to be contended.
    fn may_batch(&self, claim: &Claim) -> bool;

    /// Acquires the lock, or adds the claim to the lock's queue. The lease counts from `since`, which the caller reads
    /// before this call, even if the acquire takes several requests.
    fn acquire(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &Self::Pending,
    ) -> impl Future<Output = Result<Attempt>> + Send;

    /// Returns the claim's place if it is in the queue and cannot have the lock yet. This request must not write.
    fn must_wait(
        &self,
        _claim: &Claim,
    ) -> impl Future<Output = Result<Option<Place>, Failure<Self::Dialect>>> + Send {
        async { Ok(None) }
    }

    /// Releases the lock, or removes the claim from the queue. Sets `sent` before it sends a request.
    fn release(&self, claim: &Claim, sent: &AtomicBool) -> impl Future<Output = Result<Release>> + Send;

    /// Acquires the locks that are free and have no waiters, and returns the token of each new holder.
    ///
    /// The claims are exclusive, are for different locks, and have the same lease and label. The request must not wait
    /// for a locked row.
    fn try_acquire_batch(
        &self,
        claims: &[Claim],
        pending: &Self::Pending,
    ) -> impl Future<Output = Result<HashMap<Owner, FencingToken>, Failure<Self::Dialect>>> + Send;

    /// Releases the locks that these claims hold and that have no waiters, and returns the owners of the released
    /// claims.
    ///
    /// The request must not wait for a locked row. Any server error other than a disconnect must mean that nothing was
    /// released.
    fn try_release_batch(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> impl Future<Output = Result<HashSet<Owner>, Failure<Self::Dialect>>> + Send;
}

/// Sends acquires and releases. Requests that queue up while others are in flight share one statement and one
/// commit; see [`Batches`].
#[derive(Debug)]
pub struct LockBatches<R: LockRequests> {
    statements: Statements<R>,
    application: Batches<Statements<R>>,
    background: Batches<Statements<R>>,
}

/// Sends a batch of acquires or releases as one statement.
#[derive(Debug)]
struct Statements<R> {
    requests: Arc<R>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Acquire,
    Release,
}

enum Answer {
    Granted(FencingToken),
    /// The claim must send its own acquire. It no longer counts as fresh, because the batch may have stored it.
    NotGranted,
    Removed,
    /// The user lacks a permission that the batch needs. The claim's own request may still succeed, because a stored
    /// procedure can have more privileges than its caller, and a row policy may forbid only another claim's name.
    Denied,
}

impl<R: LockRequests> LockBatches<R> {
    /// Creates the batch queues. Call this on the runtime that opened the pools of `requests`.
    ///
    /// # Errors
    ///
    /// Fails if called outside a Tokio runtime, or if the background thread cannot be started.
    pub fn new(requests: Arc<R>) -> Result<Self> {
        let statements = Statements { requests };
        let background = {
            let _inside = statements.requests.pools().background().runtime().enter();
            Batches::new(statements.clone())?
        };
        Ok(Self { application: Batches::new(statements.clone())?, background, statements })
    }

    /// See [`Backend::acquire`](lock_core::backend::Backend::acquire).
    ///
    /// # Errors
    ///
    /// Returns the error of the request, or of the batch that contained it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a request that was already sent keeps running briefly; see [`start`].
    pub async fn acquire(&self, claim: &Claim) -> Result<Attempt> {
        let (since, mut fresh) = (Moment::now(), claim.fresh);
        let turn = match self.join(RequestKind::Acquire, claim).await? {
            Some(Batched::Answered(Answer::Granted(token))) => {
                return Ok(Attempt::Held(Grant::new(token, lease(claim, since))));
            }
            Some(Batched::Answered(_)) => {
                fresh = false;
                None
            }
            turn => turn,
        };
        let (requests, claim) = (self.statements.requests.clone(), claim.clone().fresh(fresh));
        let (pool, lease) = (self.statements.requests.pools().here(), claim.lease);
        let request = |sent| async move {
            let (_turn, pending) = (turn, requests.begin(slice::from_ref(&claim), sent));
            requests.acquire(&claim, since, &pending).await
        };
        with_round_trips(|| start(pool, lease, request)).await.map_err(runtime_shut_down)?
    }

    /// See [`Backend::release`](lock_core::backend::Backend::release).
    ///
    /// # Errors
    ///
    /// Returns the error of the request, or of the batch that contained it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a request that was already sent keeps running briefly; see [`start`].
    pub async fn release(&self, claim: &Claim) -> Result<Release> {
        let turn = match self.join(RequestKind::Release, claim).await? {
            Some(Batched::Answered(Answer::Removed)) => return Ok(Release::Removed),
            turn => turn,
        };
        let (requests, claim) = (self.statements.requests.clone(), claim.clone());
        let (pool, lease) = (self.statements.requests.pools().here(), claim.lease);
        let request = |sent: Arc<AtomicBool>| async move {
            let _turn = turn;
            requests.release(&claim, &sent).await
        };
        with_round_trips(|| start(pool, lease, request)).await.map_err(runtime_shut_down)?
    }

    /// Offers a request for batching. Returns `None` if this request can never be part of a batch.
    async fn join(&self, kind: RequestKind, claim: &Claim) -> Result<Option<Batched<Statements<R>>>> {
        let requests = &self.statements.requests;
        let is_background = Arc::ptr_eq(requests.pools().of_this_thread(), requests.pools().background());
        let batches = if is_background { &self.background } else { &self.application };
        // Wait for any earlier batch of this claim, because `may_batch` needs to know whether that batch was answered.
        batches.in_order(claim).await;
        let is_plain = !is_shared(claim) && (claim.fresh || kind == RequestKind::Release);
        if !is_plain || !requests.may_batch(claim) || requests.pools().locked_rows().contains(&claim.name) {
            return Ok(None);
        }
        batches.join(claim, || (kind, claim.clone())).await.map(Some)
    }
}

impl<R: LockRequests> Batch for Statements<R> {
    type Request = (RequestKind, Claim);
    type Answer = Answer;

    const UNDER_WAY: usize = 4;

    /// With this weight, new requests queue once two batches are in flight. A few large batches are cheaper than many
    /// small batches, because planning a statement costs the server as much as changing many rows.
    const WEIGHT: usize = 3;

    /// Returns `true` if the request can join this batch.
    ///
    /// A batch is cancelled only when all of its callers have timed out. With equal leases, they time out at about the
    /// same time.
    fn fits(&self, batch: &[(RequestKind, Claim)], (kind, next): &(RequestKind, Claim)) -> bool {
        let (first_kind, first) = &batch[0];
        (first_kind, first.lease, &first.label) == (kind, next.lease, &next.label)
            && is_small(batch.iter().map(|(_, claim)| claim).chain([next]))
            && batch.iter().all(|(_, claim)| claim.name != next.name)
    }

    async fn send(&self, batch: &[(RequestKind, Claim)]) -> Result<Vec<Option<Answer>>> {
        let claims: Vec<_> = batch.iter().map(|(_, claim)| claim.clone()).collect();
        let (this, kind) = (self.clone(), batch[0].0);
        let answers = start(self.requests.pools().here(), claims[0].lease, |sent| async move {
            match kind {
                RequestKind::Acquire => this.acquire(&claims, sent).await,
                RequestKind::Release => this.release(&claims, &sent).await,
            }
        });
        answers.await.map_err(runtime_shut_down)?
    }

    fn is_refusal(answers: &[Option<Answer>]) -> bool {
        matches!(answers, [Some(Answer::Denied), ..])
    }
}

impl<R: LockRequests> Statements<R> {
    async fn acquire(&self, claims: &[Claim], sent: Arc<AtomicBool>) -> Result<Vec<Option<Answer>>> {
        let pending = self.requests.begin(claims, sent);
        let request = || async { unless_refused(self.requests.try_acquire_batch(claims, &pending).await) };
        let Some(tokens) = self.requests.retry(Retries::IDEMPOTENT, request).await? else {
            return Ok(denied(claims));
        };
        let answer =
            |claim: &Claim| tokens.get(&claim.owner).copied().map_or(Answer::NotGranted, Answer::Granted);
        Ok(claims.iter().map(answer).map(Some).collect())
    }

    async fn release(&self, claims: &[Claim], sent: &AtomicBool) -> Result<Vec<Option<Answer>>> {
        let request = || async { unless_refused(self.requests.try_release_batch(claims, sent).await) };
        let Some(removed) = self.requests.retry(Retries::NOT_AFTER_DISCONNECT, request).await? else {
            return Ok(denied(claims));
        };
        Ok(claims.iter().map(|claim| removed.contains(&claim.owner).then_some(Answer::Removed)).collect())
    }
}

/// Converts a server error to an empty answer, or to `None` if the user lacks a permission.
///
/// Use this for requests that are only an optimisation, such as batches. Each claim then sends its own request, which
/// reports the error if it concerns that claim.
pub(crate) fn unless_refused<T: Default, D: Dialect>(
    answer: Result<T, Failure<D>>,
) -> Result<Option<T>, Failure<D>> {
    match answer {
        Err(failure @ Failure::Sql(..)) if !failure.is_disconnect() => {
            Ok((failure.class() != Class::MissingRight).then(T::default))
        }
        answer => answer.map(Some),
    }
}

fn denied(claims: &[Claim]) -> Vec<Option<Answer>> {
    claims.iter().map(|_| Some(Answer::Denied)).collect()
}

impl<R> Clone for Statements<R> {
    fn clone(&self) -> Self {
        Self { requests: self.requests.clone() }
    }
}
