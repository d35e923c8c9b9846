//! The lock algorithm: acquire, renew and release.
//!
//! A lock is one row with an owner, a deadline by the server's clock, and a fencing token. The row lock of the database
//! makes each step atomic, but is never held between two requests.
//!
//! Acquire and release each call a stored procedure. While nobody waits, the procedure runs one guarded `UPDATE`, or
//! one `INSERT` for a new name. A frequently used connection skips the procedure, and sends that step as a prepared
//! statement.
//!
//! A claim that has to wait gets a row in the table `queue`, with a *ticket* that gives its position. A release hands
//! the lock to the unexpired claim with the lowest ticket, and wakes that claim's process with `NOTIFY`. PostgreSQL
//! serialises the commits of transactions that notify, so the procedures commit their writes first, and then notify in
//! a second transaction.
//!
//! The comments below abbreviate the SQL, and name the files in `statements/` that contain it. Shared claims take the
//! same path, but call the procedures in `statements/shares/`. `requests/batches.rs` has the variants for many claims.
//!
//! A request passes through several layers of `lock-sql` before it arrives here. "The path of an acquire" in
//! `lock-sql/src/lib.rs` lists them for MySQL, and the first five are the same for PostgreSQL.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use lock_core::{
    FencingToken, Result,
    backend::{Attempt, Busy, Claim, Grant, Moment, Release, Renewal},
};
use lock_sql::{__private::wait_for_listener, Retries, Retry as _, RowRequests as _, is_shared, lease};
use sqlx::{Row, postgres::PgRow};
use tokio::time::timeout;

use crate::{
    connection::{
        error::{Failure, unexpected_answer},
        pool::{PooledConnection, send},
    },
    prepared::Query,
    requests::{
        Requests,
        notifications::{HandOver, Notifications, Subscription},
        pending_acquires::PendingAcquire,
    },
};

// Acquire
impl Requests {
    /// Acquires the lock, or enters the queue. The lease counts from `since`, which the caller reads before this call,
    /// even if the acquire takes two requests.
    pub(crate) async fn acquire_alone(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
    ) -> Result<Attempt> {
        self.retry(Retries::IDEMPOTENT.about(claim), || self.try_acquire(claim, since, pending)).await
    }

    /// Takes a free lock with a prepared statement if that is likely to succeed, and otherwise calls the procedure.
    ///
    /// ```sql
    /// -- prepared/acquire.sql
    /// UPDATE locks SET owner = :me, deadline = :now + :lease, token = greatest(token + 1, :now)
    /// WHERE name = :name AND deadline <= :now AND NOT queued
    /// -- prepared/acquire_new.sql
    /// INSERT INTO locks (name, owner, deadline, token) VALUES (:name, :me, :now + :lease, :now)
    /// ON CONFLICT (name) DO NOTHING
    /// ```
    async fn try_acquire(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
    ) -> Result<Attempt, Failure> {
        let held = |token| Ok(Attempt::Held(Grant::new(FencingToken::new(token), lease(claim, since))));
        let mut connection = self.checkout_for(&claim.name).await?;
        if self.prepared.should_use_for(&mut connection, claim).await? {
            if let Some(token) =
                self.acquire_prepared(connection, self.prepared.acquire(claim), claim, pending).await?
            {
                return held(token);
            }
            connection = self.checkout_for(&claim.name).await?;
        } else if self.new_names.is_likely(claim) && self.prepared.should_use(&mut connection).await? {
            let token =
                self.acquire_prepared(connection, self.prepared.acquire_new(claim), claim, pending).await?;
            self.tried_insert(claim, token.is_some());
            if let Some(token) = token {
                self.prepared.set_uncontended(claim, true);
                return held(token);
            }
            connection = self.checkout_for(&claim.name).await?;
        }
        // Subscribe before sending the request, so that no hand-over after the answer is missed.
        let subscription = if claim.queue { self.subscribe(claim) } else { None };
        let answer = self.acquire_or_queue(connection, claim, subscription.as_ref(), pending).await?;
        self.prepared
            .set_uncontended(claim, claim.fresh && answer.token.is_some() && answer.ticket.is_none());
        if let Some(token) = answer.token {
            return held(token);
        }
        if !claim.queue {
            return Ok(Attempt::Busy(Busy::new(None, answer.free_in)));
        }
        // Box this call, so that the future of an uncontended acquire stays small.
        Box::pin(self.prepare_to_wait(claim, since, pending, subscription, answer)).await
    }

    /// Sends a prepared acquire. Returns the fencing token, or `None` if the caller must fall back to the procedure.
    async fn acquire_prepared(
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

    /// Calls the procedure in `schema/acquire.sql`. The procedure first tries the `UPDATE` and the `INSERT` shown at
    /// `try_acquire`, and continues as follows if neither changes a row:
    ///
    /// ```sql
    /// SELECT * FROM locks WHERE name = :name FOR UPDATE;
    /// INSERT INTO queue …;          -- unless this claim already holds the lock
    /// UPDATE locks SET owner = …;   -- if the lock is free: the first claim in the queue, which may be this one
    /// ```
    async fn acquire_or_queue(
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

    /// Builds the answer for a claim that has entered the queue, including the notification that will wake the claim.
    async fn prepare_to_wait(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &PendingAcquire,
        mut subscription: Option<Subscription>,
        mut answer: Answer,
    ) -> Result<Attempt, Failure> {
        let mut connecting = None;
        if subscription.is_none() {
            // Open the listener only now that the claim has to wait. If it connects quickly, repeat the acquire, so
            // that the claim's queue entry names the listener.
            connecting = self.notifications.as_ref().and_then(Notifications::connect);
            if let Some(connected) = &mut connecting
                && timeout(wait_for_listener(claim), connected).await.is_ok()
            {
                connecting = None;
                subscription = self.subscribe(claim);
                let connection = self.checkout_for(&claim.name).await?;
                answer = self.acquire_or_queue(connection, claim, subscription.as_ref(), pending).await?;
            }
        }
        let grant = |token| Grant::new(FencingToken::new(token), lease(claim, since));
        if let Some(token) = answer.token {
            return Ok(Attempt::Held(grant(token)));
        }
        // Every waiter retries when the holder's lease ends, because the process of the first waiter may have died.
        let mut busy = Busy::new(None, answer.free_in.min(claim.lease / 3));
        busy.notification = match (subscription, connecting) {
            // In two cases, the notification only makes the claim repeat its acquire. A shared claim may have been
            // handed the whole lock, and must free the shares that it does not need. And with a synchronous standby,
            // the notification does not prove that the standby has confirmed the hand-over.
            (Some(subscription), _) if is_shared(claim) || self.replication.is_synchronous() => {
                Some(Box::pin(async move { subscription.notified().await.and(None) }))
            }
            (Some(subscription), _) => {
                // The lease counts from this request. A hand-over with another ticket belongs to an earlier queue entry
                // of this claim, whose lease has ended.
                let (ticket, lease) = (answer.ticket, lease(claim, since));
                Some(Box::pin(async move {
                    let HandOver { token, .. } =
                        subscription.notified().await.filter(|hand_over| Some(hand_over.ticket) == ticket)?;
                    Some(Grant::new(token, lease))
                }))
            }
            // Wake the claim once the listener has connected or failed, so that it repeats the acquire and subscribes.
            (None, Some(connected)) => Some(Box::pin(async move { connected.await.ok().and(None) })),
            (None, None) => None,
        };
        Ok(Attempt::Busy(busy))
    }

    fn subscribe(&self, claim: &Claim) -> Option<Subscription> {
        self.notifications.as_ref()?.subscribe(claim.owner)
    }
}

// Renew
impl Requests {
    /// Extends the lease, or reports that the claim has lost the lock.
    pub(crate) async fn renew_alone(&self, claim: &Claim, sent: &AtomicBool) -> Result<Renewal> {
        self.retry(Retries::IDEMPOTENT, || self.try_renew(claim, sent)).await
    }

    /// Runs `renew.sql`, which never revives a lease that has ended, and does not extend the lease of an evicted
    /// holder.
    ///
    /// ```sql
    /// UPDATE locks SET deadline = :now + :lease
    /// WHERE name = :name AND owner = :me AND deadline > :now RETURNING evicted
    /// ```
    async fn try_renew(&self, claim: &Claim, sent: &AtomicBool) -> Result<Renewal, Failure> {
        let connection = self.checkout_to_renew(&claim.name).await?;
        let (rows, since) = self.send_renewal(connection, self.statements.renew(claim), sent).await?;
        Ok(match rows.first().map(|row| row.try_get_unchecked(0)).transpose()? {
            Some(true) => Renewal::Evicted,
            Some(false) => Renewal::Kept(lease(claim, since)),
            None => Renewal::Lost,
        })
    }
}

// Release
impl Requests {
    /// Releases the lock, or removes the claim from the queue.
    pub(crate) async fn release_alone(&self, claim: &Claim, sent: &AtomicBool) -> Result<Release> {
        let (pending, retries) = (self.acquires.contains(claim.owner), Retries::NOT_AFTER_DISCONNECT);
        let released = self.retry(retries.about(claim), || self.try_release(claim, pending, sent)).await?;
        self.acquires.forget(claim.owner);
        Ok(released)
    }

    /// Frees the lock with `prepared/release.sql`, or with the procedure in `schema/release.sql`. The row stays,
    /// because it has the last token.
    ///
    /// ```sql
    /// UPDATE locks SET owner = NULL, deadline = 'epoch'
    /// WHERE name = :name AND owner = :me AND deadline > :now AND NOT queued;
    /// -- If no row matches, the procedure continues:
    /// SELECT * FROM locks WHERE name = :name FOR UPDATE;
    /// DELETE FROM queue WHERE name = :name AND owner IN (:me, :first);
    /// UPDATE locks SET owner = :first, token = greatest(token + 1, :now) WHERE name = :name;
    /// COMMIT;
    /// NOTIFY …   -- wakes the process of that claim
    /// ```
    ///
    /// `pending` means that an acquire of this claim may still arrive. The procedure then leaves a queue row that is
    /// marked as `released`, which makes that acquire fail.
    async fn try_release(&self, claim: &Claim, pending: bool, sent: &AtomicBool) -> Result<Release, Failure> {
        let mut connection = self.checkout_for(&claim.name).await?;
        sent.store(true, Relaxed);
        if !pending && self.prepared.should_use_for(&mut connection, claim).await? {
            let rows = send(connection, self.prepared.release(claim), claim.lease).await;
            if self.prepared.unless_refused(rows.map_err(Failure::from))?.is_some_and(|rows| !rows.is_empty())
            {
                return Ok(Release::Removed);
            }
            self.prepared.set_uncontended(claim, false);
            connection = self.checkout_for(&claim.name).await?;
        }
        let rows = send(connection, self.statements.release(claim, pending), claim.lease).await?;
        let row = rows.first().ok_or_else(unexpected_answer)?;
        Ok(if row.try_get_unchecked(0)? { Release::Removed } else { Release::Absent })
    }
}

/// The result of the procedures `acquire` and `acquire_shares`.
struct Answer {
    /// The fencing token if the claim holds the lock.
    token: Option<u64>,
    is_new: bool,
    ticket: Option<i64>,
    /// How much is left of another holder's lease.
    free_in: Duration,
}

impl Answer {
    fn read(row: &PgRow) -> Result<Self, Failure> {
        let token: Option<i64> = row.try_get_unchecked(0)?;
        // The remaining time is negative if the lease has ended.
        let free_in: Option<i64> = row.try_get_unchecked(3)?;
        Ok(Self {
            token: token.map(i64::cast_unsigned),
            is_new: row.try_get_unchecked::<Option<bool>, _>(1)?.unwrap_or(false),
            ticket: row.try_get_unchecked(2)?,
            free_in: Duration::from_micros(free_in.and_then(|left| u64::try_from(left).ok()).unwrap_or(0)),
        })
    }
}
