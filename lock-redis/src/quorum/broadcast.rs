//! Sends a request to all servers of a quorum, and decides how long to wait for their answers.

use std::{future::Future, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use lock_core::{Error, ErrorKind, Result, backend::Moment};

use super::{RedisQuorum, member::Member};

/// How much time the other servers have at least after a majority has answered.
pub(super) const TIME_FOR_OTHERS: Duration = Duration::from_millis(5);

/// The answers of the servers, in the order of the servers. `None` if there was none in time.
pub(super) type Answers<T> = Vec<Option<Result<T>>>;

impl RedisQuorum {
    /// Sends a request to all servers at the same time. Once a majority have answered without an error, waits for the
    /// others as long as the majority took, but at least 5 ms.
    pub(super) async fn ask<'a, T, F: Future<Output = Result<T>>>(
        &'a self,
        request: impl Fn(&'a Member) -> F,
    ) -> Answers<T> {
        self.ask_with(as_long_again, request).await
    }

    /// Like [`ask`](Self::ask). `time_for_others` gets how long the majority took.
    pub(super) async fn ask_with<'a, T, F: Future<Output = Result<T>>>(
        &'a self,
        time_for_others: impl Fn(Duration) -> Duration,
        request: impl Fn(&'a Member) -> F,
    ) -> Answers<T> {
        let has_majority =
            |answers: &Answers<T>| answers.iter().flatten().flatten().count() >= self.majority_size();
        self.ask_until(has_majority, time_for_others, request).await
    }

    /// Like [`ask_with`](Self::ask_with). The time for the other servers begins when the answers `are_enough`.
    pub(super) async fn ask_until<'a, T, F: Future<Output = Result<T>>>(
        &'a self,
        are_enough: impl Fn(&Answers<T>) -> bool,
        time_for_others: impl Fn(Duration) -> Duration,
        request: impl Fn(&'a Member) -> F,
    ) -> Answers<T> {
        let began = Moment::now();
        let mut answers: Answers<T> = self.members.iter().map(|_| None).collect();
        let requests = self.members.iter().map(request).enumerate();
        let mut pending: FuturesUnordered<_> =
            requests.map(|(number, request)| async move { (number, request.await) }).collect();
        while !are_enough(&answers) {
            let Some((number, answer)) = pending.next().await else { return answers };
            answers[number] = Some(answer);
        }
        let others = async {
            while let Some((number, answer)) = pending.next().await {
                answers[number] = Some(answer);
            }
        };
        // Whoever has not answered by then counts as failed.
        self.within(time_for_others(Moment::now().saturating_since(began)), others).await;
        answers
    }

    /// Works for this long at most. A guard may be released in a runtime without timers.
    pub(super) async fn within(&self, length: Duration, work: impl Future<Output = ()>) {
        let over = {
            let _inside = self.thread.runtime().enter();
            tokio::time::sleep(length)
        };
        tokio::select! {
            () = work => {}
            () = over => {}
        }
    }

    /// Returns the answers without the errors, or an error if fewer than a majority have answered.
    pub(super) fn require_majority<T>(&self, answers: Answers<T>) -> Result<Vec<T>> {
        let (mut answered, mut errors) = (Vec::new(), Vec::new());
        for answer in answers.into_iter().flatten() {
            match answer {
                Ok(answer) => answered.push(answer),
                Err(error) => errors.push(error),
            }
        }
        if answered.len() >= self.majority_size() {
            return Ok(answered);
        }
        // Repeating the request helps if one of the errors may end by itself.
        let worst = errors.iter().position(|error| error.is_transient()).unwrap_or(0);
        let (of, answered) = (self.members.len(), answered.len());
        Err(match errors.get(worst) {
            Some(error) => {
                let text =
                    format!("only {answered} of the {of} servers of the Redis quorum are available: {error}");
                Error::new(error.kind(), text)
            }
            None => Error::new(ErrorKind::Unavailable, "the servers of the Redis quorum did not answer"),
        })
    }
}

/// How long the other servers may take, if the first ones took this long.
pub(super) fn as_long_again(so_far: Duration) -> Duration {
    so_far.max(TIME_FOR_OTHERS)
}
