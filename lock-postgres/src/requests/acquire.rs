use std::time::Duration;

use lock_core::{
    FencingToken, Result,
    backend::{Attempt, Busy, Claim, Grant, Moment},
};
use lock_sql::{Retries, Retry as _, RowRequests as _, is_shared, lease};
use sqlx::{Execute, Postgres, Row, postgres::PgRow};
use tokio::time::timeout;

use super::Requests;
use crate::{
    error::{Failure, unexpected_answer},
    notifications::{HandOver, Notifications, Subscription},
    pending_acquires::PendingAcquire,
    pool::{PooledConnection, send},
    prepared::Query,
};

/// What the procedure `acquire` returns.
struct Answer {
    /// The fencing token if the claim holds the lock.
    token: Option<u64>,
    is_new: bool,
    ticket: Option<i64>,
    /// How much is left of another holder's lease.
    free_in: Duration,
}

impl Requests {
    /// Acquires the lock, or enters the queue. `since` is a time before the call. The lease counts from then,
    /// even if this takes two requests.
    pub(super) async fn acquire_alone(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
    ) -> Result<Attempt> {
        self.retry(Retries::IDEMPOTENT.about(claim), || self.try_acquire(claim, since, pending)).await
    }

    async fn try_acquire(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
    ) -> Result<Attempt, Failure> {
        let held = |token| Ok(Attempt::Held(Grant::new(FencingToken::new(token), lease(claim, since))));
        let mut connection = self.checkout_for(&claim.name).await?;
        if self.prepared.is_for_claim(&mut connection, claim).await? {
            if let Some(token) =
                self.ask_prepared(connection, self.prepared.acquire(claim), claim, pending).await?
            {
                return held(token);
            }
            connection = self.checkout_for(&claim.name).await?;
        } else if self.new_names.is_likely(claim) && self.prepared.is_for(&mut connection).await? {
            let token =
                self.ask_prepared(connection, self.prepared.acquire_new(claim), claim, pending).await?;
            self.tried_insert(claim, token.is_some());
            if let Some(token) = token {
                self.prepared.set_uncontended(claim, true);
                return held(token);
            }
            connection = self.checkout_for(&claim.name).await?;
        }
        // Subscribes before it asks, so that it is notified of every hand-over after the answer.
        let subscription = if claim.queue { self.subscribe(claim) } else { None };
        let answer = self.ask(connection, claim, subscription.as_ref(), pending).await?;
        self.prepared
            .set_uncontended(claim, claim.fresh && answer.token.is_some() && answer.ticket.is_none());
        if let Some(token) = answer.token {
            return held(token);
        }
        if !claim.queue {
            return Ok(Attempt::Busy(Busy::new(None, answer.free_in)));
        }
        // Boxed, so that the future of an uncontended acquire stays small.
        Box::pin(self.wait(claim, since, pending, subscription, answer)).await
    }

    /// Returns the notification of a claim that is in the queue.
    async fn wait(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
        mut subscription: Option<Subscription>,
        mut answer: Answer,
    ) -> Result<Attempt, Failure> {
        let mut connecting = None;
        if subscription.is_none() {
            // Only a claim that has to wait needs the listener. If it takes long to connect, the claim waits
            // without it at first.
            connecting = self.notifications.as_ref().and_then(Notifications::connect);
            if let Some(connected) = &mut connecting
                && timeout(claim.lease / 24, connected).await.is_ok()
            {
                connecting = None;
                subscription = self.subscribe(claim);
                let connection = self.checkout_for(&claim.name).await?;
                answer = self.ask(connection, claim, subscription.as_ref(), pending).await?;
            }
        }
        let grant = |token| Grant::new(FencingToken::new(token), lease(claim, since));
        if let Some(token) = answer.token {
            return Ok(Attempt::Held(grant(token)));
        }
        // Every waiting claim asks again when the holder's lease ends, not only the first one: that may be
        // gone.
        let mut busy = Busy::new(None, answer.free_in.min(claim.lease / 3));
        busy.notification = match (subscription, connecting) {
            // These claims ask again. A shared claim may have been handed the whole lock, and must leave the rest to
            // others. And a notification does not say whether the synchronous standby has confirmed the hand-over.
            (Some(subscription), _) if is_shared(claim) || self.replication.is_synchronous() => {
                Some(Box::pin(async move { subscription.notified().await.and(None) }))
            }
            (Some(subscription), _) => {
                // The lease counts from this request. A hand-over with another ticket is older, and its lease has
                // ended.
                let (ticket, lease) = (answer.ticket, lease(claim, since));
                Some(Box::pin(async move {
                    let HandOver { token, .. } =
                        subscription.notified().await.filter(|hand_over| Some(hand_over.ticket) == ticket)?;
                    Some(Grant::new(token, lease))
                }))
            }
            // The claim asks again, and subscribes, once the listener is connected or has failed.
            (None, Some(connected)) => Some(Box::pin(async move { connected.await.ok().and(None) })),
            (None, None) => None,
        };
        Ok(Attempt::Busy(busy))
    }

    fn subscribe(&self, claim: &Claim) -> Option<Subscription> {
        self.notifications.as_ref()?.subscribe(claim.owner)
    }

    /// Sends a prepared acquire. Returns the fencing token, or `None` if the procedure has to decide.
    async fn ask_prepared(
        &self,
        connection: PooledConnection,
        query: Query,
        claim: &Claim,
        pending: &PendingAcquire,
    ) -> Result<Option<u64>, Failure> {
        let rows = self.send_acquire(connection, query, claim.lease, pending).await;
        let rows = self.prepared.unless_refused(rows)?.unwrap_or_default();
        Ok(rows.first().map(|row| row.try_get_unchecked(0)).transpose()?.map(i64::cast_unsigned))
    }

    async fn ask(
        &self,
        connection: PooledConnection,
        claim: &Claim,
        subscription: Option<&Subscription>,
        pending: &PendingAcquire,
    ) -> Result<Answer, Failure> {
        let text = self.statements.acquire(claim, subscription.map(Subscription::channel));
        let rows = self.send_acquire(connection, text, claim.lease, pending).await?;
        let answer = Answer::read(rows.first().ok_or_else(unexpected_answer)?)?;
        if answer.is_new {
            self.tried_insert(claim, true);
        }
        Ok(answer)
    }

    /// Sends a request to acquire, and notes whether it was answered.
    pub(super) async fn send_acquire(
        &self,
        connection: PooledConnection,
        statements: impl Execute<'static, Postgres> + 'static,
        lease: Duration,
        pending: &PendingAcquire,
    ) -> Result<Vec<PgRow>, Failure> {
        pending.set_sent();
        let rows = self.replication.confirmed(|| send(connection, statements, lease)).await;
        if !rows.as_ref().is_err_and(Failure::is_disconnect) {
            pending.set_answered();
        }
        rows
    }
}

impl Answer {
    fn read(row: &PgRow) -> Result<Self, Failure> {
        let token: Option<i64> = row.try_get_unchecked(0)?;
        // Negative if the lease has ended.
        let free_in: Option<i64> = row.try_get_unchecked(3)?;
        Ok(Self {
            token: token.map(i64::cast_unsigned),
            is_new: row.try_get_unchecked::<Option<bool>, _>(1)?.unwrap_or(false),
            ticket: row.try_get_unchecked(2)?,
            free_in: Duration::from_micros(free_in.and_then(|left| u64::try_from(left).ok()).unwrap_or(0)),
        })
    }
}
