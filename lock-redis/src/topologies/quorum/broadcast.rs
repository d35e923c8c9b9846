//! Sends a request to all servers of a quorum, and decides how long to wait for their answers.

use std::{future::Future, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use lock_core::{
    __private::is_worth_retrying,
    Error, ErrorKind, Result,
    backend::{Claim, Moment},
};

use super::{RedisQuorum, member::Member};
use crate::error::is_passing_refusal;

/// How much time the other servers have at least after a majority has answered.
pub(super) const TIME_FOR_OTHERS: Duration = Duration::from_millis(5);

/// The answers of the servers, in the order of the servers. `None` if there was none in time.
pub(super) type Answers<T> = Vec<Option<Result<T>>>;

/// The requests that are not answered yet. Each returns the number of its server, and the answer.
pub(super) type Pending<'a, T> = FuturesUnordered<BoxFuture<'a, (usize, Result<T>)>>;

/// One request to all servers. They are sent when somebody waits for the answers.
pub(super) struct Broadcast<'a, T> {
    pub(super) answers: Answers<T>,
    pub(super) pending: Pending<'a, T>,
    began: Moment,
}

impl<T> Broadcast<'_, T> {
    /// Waits until the answers are enough, or all servers have answered.
    pub(super) async fn until(&mut self, are_enough: impl Fn(&Answers<T>) -> bool) {
        while !are_enough(&self.answers) {
            let Some((number, answer)) = self.pending.next().await else { return };
            self.answers[number] = Some(answer);
        }
    }
}

impl RedisQuorum {
    /// Sends a request to all servers. Waits for a majority, and [a little longer](Self::wait_for_others). The other
    /// requests are dropped.
    pub(super) async fn ask<'a, T, F: Future<Output = Result<T>> + Send + 'a>(
        &'a self,
        request: impl Fn(&'a Arc<Member>) -> F,
    ) -> Answers<T> {
        let mut broadcast = self.broadcast(request);
        self.wait_for_majority(&mut broadcast).await;
        self.wait_for_others(&mut broadcast).await;
        broadcast.answers
    }

    /// Like [`ask`](Self::ask), but the other requests [go on](super::unfinished::Unfinished).
    pub(super) async fn tell<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        claim: &Claim,
        request: impl Fn(Arc<Member>, Claim) -> F,
    ) -> Answers<T> {
        let mut broadcast = self.broadcast(|member| request(Arc::clone(member), claim.clone()));
        self.wait_for_majority(&mut broadcast).await;
        self.wait_for_others(&mut broadcast).await;
        let Broadcast { answers, mut pending, .. } = broadcast;
        if !pending.is_empty() {
            self.unfinished.add(claim.owner, async move { while pending.next().await.is_some() {} });
        }
        answers
    }

    pub(super) fn broadcast<'a, 'f, T, F: Future<Output = Result<T>> + Send + 'f>(
        &'a self,
        request: impl Fn(&'a Arc<Member>) -> F,
    ) -> Broadcast<'f, T> {
        let requests = self.members.iter().map(request).enumerate();
        let pending = requests.map(|(number, request)| request.map(move |answer| (number, answer)).boxed());
        let answers = self.members.iter().map(|_| None).collect();
        Broadcast { answers, pending: pending.collect(), began: Moment::now() }
    }

    /// Waits until a majority of the servers have answered without an error, or all have answered.
    pub(super) async fn wait_for_majority<T>(&self, broadcast: &mut Broadcast<'_, T>) {
        broadcast.until(|answers| successes(answers).count() >= self.majority_size()).await;
    }

    /// Waits for the other servers as long as the first ones took, but at least 5 ms.
    async fn wait_for_others<T>(&self, broadcast: &mut Broadcast<'_, T>) {
        let so_far = Moment::now().saturating_since(broadcast.began);
        self.within(so_far.max(TIME_FOR_OTHERS), broadcast.until(|_| false)).await;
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
        let worst = errors.iter().position(is_worth_retrying).unwrap_or(0);
        let (of, answered) = (self.members.len(), answered.len());
        Err(match errors.get(worst) {
            Some(error) if is_passing_refusal(error) => error.clone(),
            Some(error) => {
                let text =
                    format!("only {answered} of the {of} servers of the Redis quorum are available: {error}");
                Error::new(error.kind(), text).with_source(error.clone())
            }
            None => Error::new(ErrorKind::Unavailable, "the servers of the Redis quorum did not answer"),
        })
    }
}

/// The answers that are not errors.
pub(super) fn successes<T>(answers: &Answers<T>) -> impl Iterator<Item = &T> {
    answers.iter().flatten().flatten()
}
