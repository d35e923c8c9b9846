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
    Class, Dialect, Failure, Retries, Retry, is_shared, lease, request::is_small, runtime_shut_down, start,
    with_round_trips,
};

/// Acquires and releases the locks of [`LockBatches`].
pub trait LockRequests: Retry + fmt::Debug + Send + 'static {
    /// Tracks an acquire in flight, so that it cannot take effect after the claim's release.
    type Pending: Send + Sync + 'static;

    /// Notes that these claims are about to ask for their locks. `sent` must be set when something is sent.
    fn begin(&self, claims: &[Claim], sent: Arc<AtomicBool>) -> Self::Pending;

    /// Returns `false` if an earlier request of this claim may still arrive, or its lock is known to be contended.
    fn may_batch(&self, claim: &Claim) -> bool;

    /// Acquires the lock, or enters the queue. The lease counts from `since`, a time before the call, even if this
    /// takes two requests.
    fn acquire(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &Self::Pending,
    ) -> impl Future<Output = Result<Attempt>> + Send;

    /// Returns `true` if the claim is in the queue and cannot have the lock yet. This request must not write.
    #[doc(hidden)]
    fn must_wait(&self, _claim: &Claim) -> impl Future<Output = Result<bool, Failure<Self::Dialect>>> + Send {
        async { Ok(false) }
    }

    /// Releases the lock, or leaves the queue. Sets `sent` when something is sent.
    fn release(&self, claim: &Claim, sent: &AtomicBool) -> impl Future<Output = Result<Release>> + Send;

    /// Acquires those locks that are free and that nobody waits for, and returns the tokens of their owners. The claims
    /// are exclusive, have different locks, and the same lease and label. It must not wait for a locked row.
    fn try_acquire_batch(
        &self,
        claims: &[Claim],
        pending: &Self::Pending,
    ) -> impl Future<Output = Result<HashMap<Owner, FencingToken>, Failure<Self::Dialect>>> + Send;

    /// Releases those locks that these claims hold and that nobody waits for, and returns their owners. It must not wait
    /// for a locked row. An error of the server, other than a disconnect, must mean that nothing was released.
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

/// The statements for many claims.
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
    /// The claim has to ask alone. Unlike one that was in no batch, it may be known to the server.
    NotGranted,
    Removed,
    /// The user lacks a right for the batch. The claim has to ask alone, because procedures may have more rights than
    /// their caller, and a policy may forbid only another claim's name.
    Denied,
}

impl<R: LockRequests> LockBatches<R> {
    /// Sends batches with these requests. Call it on the runtime on which their pools were opened.
    ///
    /// # Errors
    ///
    /// There is no runtime, or no background thread.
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
    /// That of the request or of its batch.
    ///
    /// # Cancel safety
    ///
    /// A request that was sent goes on for a moment, see [`start`].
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
    /// That of the request or of its batch.
    ///
    /// # Cancel safety
    ///
    /// A request that was sent goes on for a moment, see [`start`].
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

    /// Returns `None` for a request that is not fit for a batch.
    async fn join(&self, kind: RequestKind, claim: &Claim) -> Result<Option<Batched<Statements<R>>>> {
        let requests = &self.statements.requests;
        let is_background = Arc::ptr_eq(requests.pools().of_this_thread(), requests.pools().background());
        let batches = if is_background { &self.background } else { &self.application };
        // Only after the end of an earlier batch does `may_batch` know whether that was answered.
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

    /// Two batches make the next requests wait, because planning a statement costs the server as much as many of its rows.
    const WEIGHT: usize = 3;

    /// A batch ends when all its callers have given up. With the same lease, they do that at about the same time.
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

/// Turns an error of the server into an empty answer, for a request that only saves work. Each claim then sends its own
/// request, which reports the error if it concerns that claim. Returns `None` for a missing right.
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
