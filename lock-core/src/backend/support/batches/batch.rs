use crate::Result;

/// A request that a backend sends to its server for many claims at once. [`Batches`](super::Batches) collects the claims.
pub trait Batch: Send + Sync + 'static {
    /// What one claim asks for. It may be an `enum` of several kinds.
    type Request: Send + Sync + 'static;
    /// What one claim gets.
    type Answer: Send + 'static;

    /// How many requests and batches may be in flight before the next request waits. A lower number makes larger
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
    /// such a claim, its own request must find that, although the claim is still [`fresh`](crate::backend::Claim::fresh).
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
