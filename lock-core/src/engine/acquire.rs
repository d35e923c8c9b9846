use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll, time::Duration};

use tokio::sync::oneshot;
use tracing::debug;

use super::{
    Engine, HeldLock, Settings,
    cleanup::ReleaseOnDrop,
    close_called, closed,
    local_queue::{Head, Ticket},
    waiting::{Next, Pause, Waiter},
};
use crate::{
    Ended, Error, ErrorKind, Loss, Name, Result,
    backend::{Claim, Moment, Owner, Shares},
};

/// How long the next task of this process waits for the guard before it, instead of asking the server at
/// once. The lock cannot be free before that guard has ended, and an earlier request would delay its release.
const WAIT_FOR_GUARD: Duration = Duration::from_millis(1);

impl Engine {
    /// Waits for the lock until `deadline`. Returns `None` if it was still busy then.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        name: &Name,
        settings: &Arc<Settings>,
        deadline: Option<Moment>,
    ) -> Result<Option<HeldLock>> {
        loop {
            self.check_open()?;
            self.check_shares(name, settings.shares)?;
            let ticket = self.queues.enter(name)?;
            let Some(head) = self.become_head(ticket, settings.shares, deadline).await? else {
                return Ok(None);
            };
            let lock = self.request(head, settings, true, deadline).await?;
            // The lease may end before this future is polled again, for example while the machine is suspended.
            let Some(ended) = lock.as_ref().and_then(|lock| lock.ended()) else { return Ok(lock) };
            let is_over = deadline.is_some_and(|deadline| self.requests.clock.now() >= deadline);
            if is_over || !matches!(ended, Ended::Lost(Loss::Expired | Loss::Revoked | Loss::Evicted)) {
                return Err(lost_before_use(name, ended));
            }
            debug!(%name, %ended, "the lock was lost before its future was polled; acquiring it again");
        }
    }

    /// Asks the server once. Returns `None` if the lock is busy, or other tasks of this process want it
    /// already.
    pub(crate) async fn try_acquire(
        self: &Arc<Self>,
        name: &Name,
        settings: &Arc<Settings>,
    ) -> Result<Option<HeldLock>> {
        self.check_open()?;
        self.check_shares(name, settings.shares)?;
        let now = self.requests.clock.now();
        tokio::select! {
            // The server would say that the lock is busy while a guard that was just dropped is released.
            () = self.cleanup.pending.none_of(name) => {}
            () = self.requests.sleep(self.requests.timeout) => {}
        }
        let ticket = self.queues.enter(name)?;
        let head = if settings.shares == Shares::ALL {
            ticket.try_become_head().then(|| ticket.into_head())
        } else {
            // The task before this one may get its share at once, and leave enough.
            self.become_head(ticket, settings.shares, Some(now)).await?
        };
        let Some(head) = head else { return Ok(None) };
        let lock = self.request(head, settings, false, Some(now)).await?;
        match lock.as_ref().and_then(|lock| lock.ended()) {
            Some(ended) => Err(lost_before_use(name, ended)),
            None => Ok(lock),
        }
    }

    /// Refuses to share a lock on a backend that would grant all of it.
    fn check_shares(&self, name: &Name, shares: Shares) -> Result<()> {
        if shares == Shares::ALL || !self.has_connected() {
            return Ok(());
        }
        self.guarantees().check_shares().map_err(|error| error.during("acquiring", name))
    }

    /// Sends the first request in the caller's task, so that it needs no other task and no change of
    /// threads.
    async fn request(
        self: &Arc<Self>,
        head: Head,
        settings: &Arc<Settings>,
        queue: bool,
        deadline: Option<Moment>,
    ) -> Result<Option<HeldLock>> {
        let claim = Claim {
            name: head.name().clone(),
            owner: Owner::random()?,
            lease: settings.lease(),
            queue,
            fresh: true,
            shares: settings.shares,
            label: settings.label.clone(),
        };
        let mut claim = ReleaseOnDrop::new(claim, self.cleanup.clone());

        let answer = match self.requests.flow.try_admit(head.name()) {
            Some(permit) => tokio::select! {
                biased;
                answer = self.requests.acquire(&claim.claim, &mut claim.delivery, permit) => Some(answer),
                _ = async { close_called(&mut self.closing.subscribe()).await } => return Err(closed()),
            },
            None => None,
        };
        let mut waiter = Waiter::new(self.clone(), settings.clone(), claim, head, deadline);
        let next = match answer {
            Some(answer) => waiter.handle(answer),
            None => Next::Retry(Pause::not_sent(self, waiter.name())),
        };
        match next {
            Next::Return(answer) => waiter.finish(answer).await,
            Next::Retry(pause) => self.wait_in_a_task(waiter, pause).await,
        }
    }

    /// A claim that may stand in the server's queue must not depend on whether the caller polls its future.
    /// So it waits in a task of its own.
    async fn wait_in_a_task(&self, waiter: Waiter, pause: Pause) -> Result<Option<HeldLock>> {
        let (caller, answer) = oneshot::channel();
        self.tasks.spawn_on(waiter.run(pause, caller), &self.application);
        let lock = answer.await.unwrap_or_else(|_| {
            Err(Error::new(ErrorKind::NoRuntime, "the runtime in which the locks were opened has shut down"))
        })?;
        if let Some(lock) = &lock {
            lock.accept();
        }
        Ok(lock)
    }

    /// Waits for the tasks of this process that came before. Returns `None` at the deadline, if the server
    /// said last that the lock is busy.
    async fn become_head(
        &self,
        ticket: Ticket,
        wanted: Shares,
        deadline: Option<Moment>,
    ) -> Result<Option<Head>> {
        if ticket.try_become_head() {
            return Ok(Some(ticket.into_head()));
        }
        let requests = &self.requests;
        let mut closing = self.closing.subscribe();
        {
            let mut first_place = pin!(ticket.become_head());
            tokio::select! {
                biased;
                () = &mut first_place => {}
                _ = close_called(&mut closing) => return Err(closed()),
                () = requests.sleep_until(deadline) => loop {
                    tokio::select! {
                        biased;
                        answer = ticket.busy(wanted) => return answer.map(|()| None),
                        // The task before this one wants only a part of the lock, or was cancelled without an answer.
                        () = &mut first_place => break,
                        () = ticket.next_answer() => {}
                        _ = close_called(&mut closing) => return Err(closed()),
                        () = requests.sleep(requests.timeout) => {
                            let text = requests.flow.why_held_back();
                            let text = text.unwrap_or("the server has answered no task of this process in time");
                            return Err(Error::new(ErrorKind::Timeout, text).during("acquiring", ticket.name()));
                        }
                    }
                },
            }
        }
        let mut head = ticket.into_head();
        if let Some(guard) = head.take_previous_guard() {
            tokio::select! {
                biased;
                _ = close_called(&mut closing) => return Err(closed()),
                () = guard.ended.cancelled() => head.notified_at = Some(requests.clock.now()),
                () = requests.sleep(WAIT_FOR_GUARD) => {}
            }
            if !guard.found_free && guard.ended.is_cancelled() {
                // Another process probably waits, so let `Guard::release` send its request before this one. Redis,
                // for example, runs all requests that arrive together before it notifies anybody.
                yield_once().await;
            }
        }
        Ok(Some(head))
    }
}

/// Lets the other tasks run first. Unlike Tokio's `yield_now`, this wakes the task immediately, so another worker can
/// run it if this one blocks.
async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn lost_before_use(name: &Name, ended: Ended) -> Error {
    let kind = match ended {
        Ended::Lost(Loss::Closed) => ErrorKind::Closed,
        Ended::Lost(Loss::RuntimeGone) => ErrorKind::NoRuntime,
        _ => ErrorKind::Timeout,
    };
    let text = format!("the lock was granted, but its future was not polled: {ended}");
    Error::new(kind, text).during("acquiring", name)
}
