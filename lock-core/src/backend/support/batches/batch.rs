use crate::Result;

/// A request that a backend sends to its server for many claims at once. [`Batches`](super::Batches) collects the claims.
pub trait Batch: Send + Sync + 'static {
    /// The request of a single claim. Use an enum to batch several kinds of request together.
    type Request: Send + Sync + 'static;
    /// The answer for a single claim.
    type Answer: Send + 'static;

    /// How many requests and batches may be in flight before the next request waits. A lower number makes larger
    /// batches, and a higher one keeps a few tasks from waiting for each other.
    const UNDER_WAY: usize;

    /// How many requests a batch counts as towards [`UNDER_WAY`](Self::UNDER_WAY). A weight above 1 lets a few
    /// individual requests run concurrently, while a heavy load still produces large batches.
    const WEIGHT: usize = 1;

    /// Whether to split the requests into two halves, so that the server can work on one half while this process works
    /// on the other. With a single batch, each side is idle while the other one works.
    ///
    /// Set this if the server's cost depends on the number of claims, as on Redis. Leave it off if each batch has a high
    /// fixed cost, such as a commit.
    const IN_HALVES: bool = false;

    /// Returns `true` if adding `next` keeps the batch within the server's limits. `batch` is never empty.
    fn fits(&self, batch: &[Self::Request], next: &Self::Request) -> bool;

    /// Sends two or more requests as one batch, and returns their answers in the same order.
    ///
    /// If a request's answer is `None` or missing from the end of the list, its caller sends the request individually.
    /// Return `None` for a contended lock, and after a refusal that a single claim may have caused. If the batch may
    /// already have affected such a claim, the individual request must detect that, even though the claim is still
    /// [`fresh`](crate::backend::Claim::fresh).
    ///
    /// The future is dropped when all callers have cancelled, or when the answer is overdue and at least one caller has
    /// cancelled. In that case, and after an error, the batch may still reach the server, so the backend must follow
    /// law 7 of [`Backend`](crate::backend::Backend) for each claim in the batch.
    ///
    /// # Errors
    ///
    /// Returns an error if the outcome of the batch is unknown. Every caller receives that error.
    fn send(
        &self,
        requests: &[Self::Request],
    ) -> impl Future<Output = Result<Vec<Option<Self::Answer>>>> + Send;

    /// Returns `true` if these answers mean that the server refused the batch, and might refuse every batch.
    ///
    /// A single claim can also cause a refusal, so batching is suspended only after several consecutive refusals, and
    /// only temporarily.
    fn is_refusal(_answers: &[Option<Self::Answer>]) -> bool {
        false
    }
}
