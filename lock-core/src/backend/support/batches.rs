mod batch;
mod refusals;
mod sending;

use std::{
    collections::HashMap,
    fmt, mem,
    sync::{Arc, MutexGuard, Weak},
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot};
use tokio_util::sync::CancellationToken;

pub use self::batch::Batch;
use self::{refusals::Refusals, sending::Sending};
use crate::{
    Result,
    backend::{
        BackgroundThread, Claim, Clock, Moment, Mutex, Owner, Sleep, current_runtime, runtime_shut_down,
    },
};

/// The longest time that a request waits for earlier requests to finish. An earlier request may be stuck on a locked
/// row or in a future that nobody polls. On a distant server, waiting for it would also add a whole round trip.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// [`Batch::IN_HALVES`] does not split batches up to this size, because a second request would cost more than it saves.
const SMALLEST_HALF: usize = 8;

/// Combines the requests of many claims into batches, much as a database groups its commits.
///
/// While few requests are in flight, a new one is sent immediately and alone. Otherwise it waits briefly for the next
/// batch. A batch runs in a task of its own, so it does not depend on any of its callers. A backend needs one `Batches`
/// for each of its [`Connections`](crate::backend::Connections).
pub struct Batches<B: Batch>(Arc<Shared<B>>);

/// The result of [`Batches::join`].
#[derive(Debug)]
#[must_use = "a request that is to go alone was not sent"]
pub enum Batched<B: Batch> {
    /// The answer from a batch.
    Answered(B::Answer),
    /// The caller must send the request itself, and keep the [`Turn`] until the server has answered.
    Alone(Turn<B>),
}

/// A guard that counts a request as in flight until dropped.
pub struct Turn<B: Batch>(Option<Places<B>>);

/// The part of the limit [`Batch::UNDER_WAY`] that one request or batch occupies.
struct Places<B: Batch> {
    shared: Arc<Shared<B>>,
    round: Round,
    count: usize,
}

/// A generation counter that increases whenever a request has waited for [`MAX_DELAY`]. Requests from earlier rounds no
/// longer count as in flight.
type Round = u64;

struct Shared<B: Batch> {
    batch: B,
    /// The runtime that sends the batches.
    runtime: Handle,
    /// The runtime for the [`MAX_DELAY`] timer, which must fire even if the application's runtime is blocked.
    background: Handle,
    clock: Arc<dyn Clock>,
    state: Mutex<State<B>>,
    /// Lets only one batch deliver its answers at a time. See `Sending::deliver_in_turn`.
    delivery: tokio::sync::Mutex<()>,
}

struct State<B: Batch> {
    in_flight: usize,
    round: Round,
    waiting: Vec<(B::Request, Caller<B>)>,
    /// When the oldest request in `waiting` arrived.
    waiting_since: Moment,
    has_timer: bool,
    /// The claims in unfinished batches, each with a token that is cancelled when its batch finishes.
    sent: HashMap<Owner, CancellationToken>,
    refusals: Refusals,
}

struct Caller<B: Batch> {
    owner: Owner,
    lease: Duration,
    answer: oneshot::Sender<Result<Batched<B>>>,
}

impl<B: Batch> Batches<B> {
    /// Creates an empty queue whose batches run on the current runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if called outside a Tokio runtime, or if the background thread cannot be started.
    pub fn new(batch: B) -> Result<Self> {
        let thread = BackgroundThread::shared()?;
        Self::open(batch, thread.runtime().clone(), thread)
    }

    /// Creates a queue that uses the given clock and no background thread, for tests with paused time.
    ///
    /// # Errors
    ///
    /// Returns an error if called outside a Tokio runtime.
    pub fn with_clock(batch: B, clock: Arc<dyn Clock>) -> Result<Self> {
        Self::open(batch, current_runtime()?, clock)
    }

    fn open(batch: B, background: Handle, clock: Arc<dyn Clock>) -> Result<Self> {
        let state = Mutex::new(State {
            in_flight: 0,
            round: 0,
            waiting: Vec::new(),
            waiting_since: clock.now(),
            has_timer: false,
            sent: HashMap::new(),
            refusals: Refusals::default(),
        });
        let (runtime, delivery) = (current_runtime()?, tokio::sync::Mutex::default());
        Ok(Self(Arc::new(Shared { batch, runtime, background, clock, state, delivery })))
    }

    /// Sends a request with the next batch, or tells the caller to send the request individually.
    ///
    /// This method first waits for [`in_order`](Self::in_order). It calls `request` only if the request has to be
    /// queued.
    ///
    /// # Errors
    ///
    /// Returns an error if the batch that contains the request fails. The request may or may not have taken effect.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future while the request is queued, the request is never sent. A batch that is already in flight
    /// continues for its other callers.
    pub async fn join(
        &self,
        claim: &Claim,
        request: impl FnOnce() -> B::Request + Send,
    ) -> Result<Batched<B>> {
        self.in_order(claim).await;
        let (has_timer, answered) = {
            let mut state = self.0.state.lock();
            if state.in_flight < B::UNDER_WAY && state.waiting.is_empty() {
                return Ok(Batched::Alone(self.0.turn(&mut state, 1)));
            }
            if state.refusals.is_paused(&*self.0.clock) {
                return Ok(Batched::Alone(Turn(None)));
            }
            if state.waiting.is_empty() {
                state.waiting_since = self.0.clock.now();
            }
            let (answer, answered) = oneshot::channel();
            state.waiting.push((request(), Caller { owner: claim.owner, lease: claim.lease, answer }));
            (mem::replace(&mut state.has_timer, true), answered)
        };
        if !has_timer {
            self.0.background.spawn(end_long_waits(Arc::downgrade(&self.0)));
        }
        answered.await.unwrap_or_else(|_| Err(runtime_shut_down()))
    }

    /// Waits until no batch in flight contains an earlier, cancelled request for this claim.
    ///
    /// Call this before any acquire or release that does not use [`join`](Self::join), or the new request could
    /// overtake the batch.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn in_order(&self, claim: &Claim) {
        let earlier = self.0.state.lock().sent.get(&claim.owner).cloned();
        if let Some(ended) = earlier {
            Box::pin(ended.cancelled_owned()).await;
        }
    }
}

impl<B: Batch> Shared<B> {
    fn sleep(&self, length: Duration) -> Sleep {
        self.clock.sleep_until(self.clock.now() + length)
    }

    fn turn(self: &Arc<Self>, state: &mut State<B>, count: usize) -> Turn<B> {
        state.in_flight += count;
        Turn(Some(Places { shared: self.clone(), round: state.round, count }))
    }

    /// Sends all waiting requests, unless too many are in flight.
    fn send_waiting(self: &Arc<Self>, mut state: MutexGuard<'_, State<B>>) {
        if state.waiting.is_empty() || state.in_flight >= B::UNDER_WAY {
            return;
        }
        let half = (state.waiting.len() + state.sent.len()).div_ceil(2).max(SMALLEST_HALF);
        let fits =
            |batch: &[_], next: &_| (!B::IN_HALVES || batch.len() < half) && self.batch.fits(batch, next);
        let mut groups = Vec::<(Vec<B::Request>, Vec<Caller<B>>)>::new();
        // Cancelled requests are filtered out under the mutex that `in_order` also locks. A cancelled request is
        // therefore either left out of the batch, or visible in `sent` to the claim's next request.
        for (request, caller) in state.waiting.drain(..).filter(|(_, caller)| !caller.answer.is_closed()) {
            match groups.iter_mut().rev().find(|(requests, _)| fits(requests, &request)) {
                Some((requests, callers)) => {
                    requests.push(request);
                    callers.push(caller);
                }
                None => groups.push((vec![request], vec![caller])),
            }
        }
        let (mut alone, mut batches) = (Vec::new(), Vec::new());
        for (requests, mut callers) in groups {
            if callers.len() == 1 {
                alone.push((callers.remove(0), self.turn(&mut state, 1)));
                continue;
            }
            let turn = self.turn(&mut state, B::WEIGHT);
            let ended = CancellationToken::new();
            state.sent.extend(callers.iter().map(|caller| (caller.owner, ended.clone())));
            batches.push((Sending { shared: self.clone(), requests, callers, ended }, turn));
        }
        // Unlock the mutex first, because the code below may drop a `Turn` or a `Sending`, whose destructors lock it.
        drop(state);
        for (caller, turn) in alone {
            drop(caller.answer.send(Ok(Batched::Alone(turn))));
        }
        for (batch, turn) in batches {
            self.runtime.spawn(batch.run(turn));
        }
    }
}

/// Sends the requests that have waited for [`MAX_DELAY`], and returns once the queue is empty.
async fn end_long_waits<B: Batch>(shared: Weak<Shared<B>>) {
    let mut left = MAX_DELAY;
    while let Some(timer) = shared.upgrade().map(|shared| shared.sleep(left)) {
        timer.await;
        let Some(shared) = shared.upgrade() else { return };
        let mut state = shared.state.lock();
        if state.waiting.is_empty() {
            state.has_timer = false;
            return;
        }
        left = (state.waiting_since + MAX_DELAY).saturating_since(shared.clock.now());
        if left.is_zero() {
            (state.in_flight, state.round, left) = (0, state.round + 1, MAX_DELAY);
            shared.send_waiting(state);
        }
    }
}

impl<B: Batch> Drop for Turn<B> {
    fn drop(&mut self) {
        let Some(Places { shared, round, count }) = &self.0 else { return };
        let mut state = shared.state.lock();
        if state.round == *round {
            state.in_flight -= count;
            shared.send_waiting(state);
        }
    }
}

impl<B: Batch> Clone for Batches<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B: Batch> fmt::Debug for Batches<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").finish_non_exhaustive()
    }
}

impl<B: Batch> fmt::Debug for Turn<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").finish_non_exhaustive()
    }
}
