use std::{
    collections::HashMap,
    fmt,
    future::poll_fn,
    mem,
    sync::{Arc, MutexGuard, Weak},
    task::Poll,
    time::Duration,
};

use tokio::{runtime::Handle, sync::oneshot, task::yield_now};
use tokio_util::sync::CancellationToken;

use crate::{
    Error, ErrorKind, Result,
    backend::{
        BackgroundThread, Claim, Clock, Moment, Mutex, Owner, Sleep, current_runtime, runtime_shut_down,
    },
};

/// How long a request waits for those that are under way. They may hang on a locked row, or in a future that nobody
/// polls, and a distant server should not cost a second round trip.
const MAX_DELAY: Duration = Duration::from_millis(5);

/// Once one of its callers is gone, a batch is given up after a sixth of its lease, but not sooner than this.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);

/// [`Batch::IN_HALVES`] does not split batches up to this size, because a second request would cost more than it saves.
const SMALLEST_HALF: usize = 8;

/// After this many refused batches in a row, the cause is hardly a single claim.
const MAX_REFUSALS: u32 = 8;

/// For how long requests go alone then, at first and at most. The time doubles with each further refusal.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// The request of a server for many claims, which [`Batches`] sends.
pub trait Batch: Send + Sync + 'static {
    /// What one claim asks for. It may be an `enum` of several kinds.
    type Request: Send + Sync + 'static;
    /// What one claim gets.
    type Answer: Send + 'static;

    /// How many requests and batches may be under way before the next request waits. A lower number makes larger
    /// batches, and a higher one keeps a few tasks from waiting for each other.
    const UNDER_WAY: usize;

    /// How many of the places of [`UNDER_WAY`](Self::UNDER_WAY) one batch takes. With more than one, a few tasks need
    /// not wait for each other, and many still make large batches.
    const WEIGHT: usize = 1;

    /// Whether to split the requests into two halves, so that the server can work on one half while this process works
    /// on the other. With a single batch, each side is idle while the other one works.
    ///
    /// Set this if the server's cost depends on the number of claims, as on Redis. Leave it off if each batch has a high
    /// fixed cost, such as a commit.
    const IN_HALVES: bool = false;

    /// Whether `next` may join this batch, which is never empty. This keeps a batch within the server's limits.
    fn fits(&self, batch: &[Self::Request], next: &Self::Request) -> bool;

    /// Sends two or more requests in one, and returns their answers in the same order.
    ///
    /// A claim with `None` is then sent alone, and so are all that the list is too short for. That is the answer for
    /// whatever is contended, and for a refusal that one claim may have caused. If the batch may have had an effect on
    /// such a claim, its own request must find that, although the claim is still [`fresh`](Claim::fresh).
    ///
    /// The future is dropped when all callers are gone, or when one is and the answer is overdue. Then, and after an
    /// error, each claim counts as one whose own request was given up: the backend must keep law 7 of
    /// [`Backend`](crate::backend::Backend) for it.
    ///
    /// # Errors
    ///
    /// The outcome is unknown. Every caller gets the error.
    fn send(
        &self,
        requests: &[Self::Request],
    ) -> impl Future<Output = Result<Vec<Option<Self::Answer>>>> + Send;

    /// Whether these answers mean that the server has refused the batch, and may refuse all. One claim can be the cause,
    /// too. So batches pause only after several refusals in a row, and never stop for good.
    fn is_refusal(_answers: &[Option<Self::Answer>]) -> bool {
        false
    }
}

/// Sends requests together that wait while others are under way, as a database groups its commits.
///
/// A request that finds few others under way goes out at once and alone. A batch runs in a task of its own, so it does
/// not depend on any of its callers. A backend needs one of these for each of its [`Connections`](crate::backend::Connections).
pub struct Batches<B: Batch>(Arc<Shared<B>>);

/// What became of a request in [`Batches`].
#[derive(Debug)]
#[must_use = "a request that is to go alone was not sent"]
pub enum Batched<B: Batch> {
    /// The answer from a batch.
    Answered(B::Answer),
    /// The caller must send the request itself, and keep this until it is answered.
    Alone(Turn<B>),
}

/// Counts a request as under way until it is dropped.
pub struct Turn<B: Batch>(Option<Places<B>>);

/// A number of the places of [`Batch::UNDER_WAY`].
struct Places<B: Batch> {
    shared: Arc<Shared<B>>,
    round: Round,
    count: usize,
}

/// Grows whenever the requests under way have taken too long, and no longer count.
type Round = u64;

struct Shared<B: Batch> {
    batch: B,
    /// Where batches run.
    runtime: Handle,
    /// Where long waits are ended. The application's runtime may be blocked.
    background: Handle,
    clock: Arc<dyn Clock>,
    state: Mutex<State<B>>,
    /// See [`Sending::deliver_in_turn`].
    delivery: tokio::sync::Mutex<()>,
}

struct State<B: Batch> {
    under_way: usize,
    round: Round,
    waiting: Vec<(B::Request, Caller<B>)>,
    /// When the first of `waiting` came.
    waiting_since: Moment,
    has_timer: bool,
    /// The claims in batches that have not ended, each with the end of its batch.
    sent: HashMap<Owner, CancellationToken>,
    refusals: Refusals,
}

/// The batches that the server has refused since it last accepted one.
#[derive(Default)]
struct Refusals {
    count: u32,
    paused_until: Option<Moment>,
}

struct Caller<B: Batch> {
    owner: Owner,
    lease: Duration,
    answer: oneshot::Sender<Result<Batched<B>>>,
}

type Answers<B> = Result<Vec<Option<<B as Batch>::Answer>>>;

/// A batch from the moment at which it is put together.
struct Sending<B: Batch> {
    shared: Arc<Shared<B>>,
    requests: Vec<B::Request>,
    callers: Vec<Caller<B>>,
    ended: CancellationToken,
}

impl<B: Batch> Batches<B> {
    /// Batches will run on the current runtime.
    ///
    /// # Errors
    ///
    /// There is no runtime, or no background thread.
    pub fn new(batch: B) -> Result<Self> {
        let thread = BackgroundThread::shared()?;
        Self::open(batch, thread.runtime().clone(), thread)
    }

    /// Uses another clock and no background thread, for tests with paused time.
    ///
    /// # Errors
    ///
    /// There is no runtime.
    pub fn with_clock(batch: B, clock: Arc<dyn Clock>) -> Result<Self> {
        Self::open(batch, current_runtime()?, clock)
    }

    fn open(batch: B, background: Handle, clock: Arc<dyn Clock>) -> Result<Self> {
        let state = Mutex::new(State {
            under_way: 0,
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

    /// Sends a request with the next batch, or tells the caller to send it alone. `request` is called only if it has to
    /// wait. This includes [`in_order`](Self::in_order).
    ///
    /// # Errors
    ///
    /// That of the batch. It is unknown whether the request had an effect.
    ///
    /// # Cancel safety
    ///
    /// A request that still waits is never sent. A batch goes on for its other callers.
    pub async fn join(
        &self,
        claim: &Claim,
        request: impl FnOnce() -> B::Request + Send,
    ) -> Result<Batched<B>> {
        self.in_order(claim).await;
        let (has_timer, answered) = {
            let mut state = self.0.state.lock();
            if state.under_way < B::UNDER_WAY && state.waiting.is_empty() {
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

    /// Waits for the end of a batch that has an earlier request of this claim, which was given up. An acquire or a release
    /// that does not [`join`](Self::join) must call this first. Otherwise it could overtake that batch.
    ///
    /// # Cancel safety
    ///
    /// It only waits.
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
        state.under_way += count;
        Turn(Some(Places { shared: self.clone(), round: state.round, count }))
    }

    /// Sends all waiting requests, unless too many are under way.
    fn send_waiting(self: &Arc<Self>, mut state: MutexGuard<'_, State<B>>) {
        if state.waiting.is_empty() || state.under_way >= B::UNDER_WAY {
            return;
        }
        let half = (state.waiting.len() + state.sent.len()).div_ceil(2).max(SMALLEST_HALF);
        let fits =
            |batch: &[_], next: &_| (!B::IN_HALVES || batch.len() < half) && self.batch.fits(batch, next);
        let mut groups = Vec::<(Vec<B::Request>, Vec<Caller<B>>)>::new();
        // Whether a caller is gone is decided under the same lock as `in_order`. So a claim's next request either finds
        // the batch, or the batch does not have the claim.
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
        // What follows may drop a turn or a batch, which needs the lock.
        drop(state);
        for (caller, turn) in alone {
            drop(caller.answer.send(Ok(Batched::Alone(turn))));
        }
        for (batch, turn) in batches {
            self.runtime.spawn(batch.run(turn));
        }
    }
}

impl Refusals {
    fn is_paused(&self, clock: &dyn Clock) -> bool {
        self.paused_until.is_some_and(|until| clock.now() < until)
    }

    fn note(&mut self, is_refusal: bool, clock: &dyn Clock) {
        if !is_refusal {
            *self = Self::default();
        } else if !self.is_paused(clock) {
            self.count = self.count.saturating_add(1);
            let pause = |more| PAUSES[0].saturating_mul(2_u32.saturating_pow(more)).min(PAUSES[1]);
            self.paused_until = self.count.checked_sub(MAX_REFUSALS).map(|more| clock.now() + pause(more));
        }
    }
}

/// Sends requests that have waited for [`MAX_DELAY`]. Ends when none waits.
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
            (state.under_way, state.round, left) = (0, state.round + 1, MAX_DELAY);
            shared.send_waiting(state);
        }
    }
}

impl<B: Batch> Sending<B> {
    async fn run(mut self, turn: Turn<B>) {
        let answers = self.send().await;
        if B::IN_HALVES {
            self.deliver_in_turn(answers, turn).await;
        } else {
            self.deliver(answers, turn).await;
        }
    }

    async fn send(&mut self) -> Answers<B> {
        let lease = self.callers.iter().map(|caller| caller.lease).max().unwrap_or_default();
        let overdue = self.shared.sleep((lease / 6).max(SHORTEST_TIMEOUT));
        let given_up = async {
            tokio::select! {
                biased;
                () = gone(&mut self.callers, Gone::All) => return,
                () = overdue => {}
            }
            // A caller whose future is not polled never goes. The claims of those that have gone must not wait for it.
            gone(&mut self.callers, Gone::Any).await;
        };
        let answers = tokio::select! {
            biased;
            () = given_up => Err(Error::new(ErrorKind::Timeout, "the server did not answer in time")),
            answers = self.shared.batch.send(&self.requests) => answers,
        };
        if let Ok(answers) = &answers {
            self.shared.state.lock().refusals.note(B::is_refusal(answers), &*self.shared.clock);
        }
        answers
    }

    /// Delivers the answers while no other batch does, and lets the callers' next batch leave before another delivery.
    ///
    /// The answers of both halves often arrive together. If all callers ran at once, their next requests would also leave
    /// together, and the server would be idle until then.
    async fn deliver_in_turn(self, answers: Answers<B>, turn: Turn<B>) {
        let shared = self.shared.clone();
        let _delivery = tokio::select! {
            biased;
            delivery = shared.delivery.lock() => Some(delivery),
            // A caller of the other batch may be blocking its thread.
            () = async { shared.sleep(MAX_DELAY).await } => None,
        };
        // With all places taken, no caller leaves the half to go alone.
        let all_places = shared.turn(&mut shared.state.lock(), B::UNDER_WAY);
        drop(turn);
        self.deliver(answers, all_places).await;
        yield_now().await;
    }

    async fn deliver(mut self, answers: Answers<B>, turn: Turn<B>) {
        let mut answers = answers.map(Vec::into_iter);
        for caller in self.end() {
            let answer = answers.as_mut().map(|answers| answers.next().flatten());
            let answer = answer.map(|answer| answer.map_or(Batched::Alone(Turn(None)), Batched::Answered));
            // The caller may be gone.
            drop(caller.answer.send(answer.map_err(|error| error.clone())));
        }
        // The callers come back with their next requests, which then make one batch again.
        yield_now().await;
        drop(turn);
    }

    /// Lets the next requests of its claims go.
    fn end(&mut self) -> Vec<Caller<B>> {
        let callers = mem::take(&mut self.callers);
        if !callers.is_empty() {
            let mut state = self.shared.state.lock();
            for caller in &callers {
                state.sent.remove(&caller.owner);
            }
            drop(state);
            self.ended.cancel();
        }
        callers
    }
}

#[derive(Clone, Copy)]
enum Gone {
    All,
    Any,
}

/// Waits until these callers have dropped their futures.
async fn gone<B: Batch>(callers: &mut [Caller<B>], which: Gone) {
    poll_fn(|context| {
        let mut closed = callers.iter_mut().map(|caller| caller.answer.poll_closed(context));
        let are_gone = match which {
            Gone::All => closed.all(|closed| closed.is_ready()),
            Gone::Any => closed.any(|closed| closed.is_ready()),
        };
        if are_gone { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl<B: Batch> Drop for Sending<B> {
    fn drop(&mut self) {
        self.end();
    }
}

impl<B: Batch> Drop for Turn<B> {
    fn drop(&mut self) {
        let Some(Places { shared, round, count }) = &self.0 else { return };
        let mut state = shared.state.lock();
        if state.round == *round {
            state.under_way -= count;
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
