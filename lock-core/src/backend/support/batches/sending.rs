use std::{future::poll_fn, mem, sync::Arc, task::Poll, time::Duration};

use tokio::task::yield_now;
use tokio_util::sync::CancellationToken;

use super::{Batch, Batched, Caller, MAX_DELAY, Shared, Turn};
use crate::{Error, ErrorKind, Result};

/// The minimum timeout of a batch, which is otherwise a sixth of its longest lease. The timeout applies only once a
/// caller has cancelled.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);

type Answers<B> = Result<Vec<Option<<B as Batch>::Answer>>>;

/// A batch that has been assembled and has not delivered its answers yet.
pub(super) struct Sending<B: Batch> {
    pub(super) shared: Arc<Shared<B>>,
    pub(super) requests: Vec<B::Request>,
    pub(super) callers: Vec<Caller<B>>,
    pub(super) ended: CancellationToken,
}

impl<B: Batch> Sending<B> {
    pub(super) async fn run(mut self, turn: Turn<B>) {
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
            // The batch is overdue, so give up as soon as any caller has cancelled. Waiting for all callers could delay
            // the releases of the cancelled claims, because a caller whose future is not polled never times out.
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

    /// Delivers the answers, and holds back other deliveries until these callers have sent their next batch.
    ///
    /// With `Batch::IN_HALVES`, the answers to two batches often arrive together. If all their callers ran at once, the
    /// next requests would also be sent together, and the server would be idle until then.
    async fn deliver_in_turn(self, answers: Answers<B>, turn: Turn<B>) {
        let shared = self.shared.clone();
        let _delivery = tokio::select! {
            biased;
            delivery = shared.delivery.lock() => Some(delivery),
            // Limit the wait, because a caller of the batch that is delivering now may be blocking its thread.
            () = async { shared.sleep(MAX_DELAY).await } => None,
        };
        // Use up the whole limit on requests in flight, so that the callers' next requests form a batch instead of
        // being sent individually.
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
            // Ignore a failed send, which only means that the caller has cancelled.
            drop(caller.answer.send(answer.map_err(|error| error.clone())));
        }
        // Let the callers queue their next requests first, so that those requests form one batch again.
        yield_now().await;
        drop(turn);
    }

    /// Marks the batch as finished, which unblocks later requests for its claims, and returns the callers.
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

/// Waits until all or any of the callers have dropped their futures, depending on `which`.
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
