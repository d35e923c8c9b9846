//! Acquires, renews and releases many uncontended locks with one statement.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::TryStreamExt;
use lock_core::{
    FencingToken, Result,
    backend::{Claim, Lease, Moment, Owner},
};
use lock_sql::{Retries, Retry as _, lease};
use sqlx::{AssertSqlSafe, Either, Executor, MySqlConnection, Row, mysql::MySqlRow};

use super::{Requests, owner_in};
use crate::{
    connection::{
        error::{Failure, is_disconnect},
        pool::PooledConnection,
    },
    requests::pending_acquires::PendingAcquire,
};

/// The combined results of all statements in one request.
#[derive(Default)]
struct Answer {
    rows: Vec<MySqlRow>,
    changed: u64,
}

/// A connection that is still usable, and the result of its request.
type Answered = (PooledConnection, Result<Answer, Failure>);

/// The fencing token of each holder.
type Tokens = HashMap<Owner, FencingToken>;

impl Requests {
    /// Acquires the locks that are free and have no waiters, and returns the token of each new holder.
    pub(crate) async fn acquire_together(
        &self,
        claims: &[Claim],
        pending: &Arc<PendingAcquire>,
    ) -> Result<Tokens, Failure> {
        if !claims.iter().all(|claim| self.new_names.is_likely(claim)) {
            return self.update_or_insert(claims, pending).await;
        }
        let mut tokens = self.insert(claims, pending).await?;
        let rest: Vec<_> =
            claims.iter().filter(|claim| !tokens.contains_key(&claim.owner)).cloned().collect();
        if !rest.is_empty() {
            tokens.extend(self.update_or_insert(&rest, pending).await?);
        }
        Ok(tokens)
    }

    /// Acquires the free locks that already have a row, and then inserts rows for the new locks.
    async fn update_or_insert(
        &self,
        claims: &[Claim],
        pending: &Arc<PendingAcquire>,
    ) -> Result<Tokens, Failure> {
        let rows = self.send_acquires(self.statements.batches.acquire(claims), pending).await?.rows;
        let mut tokens = tokens_in(&rows)?;
        if rows.len() < claims.len() {
            let known =
                rows.iter().map(|row| row.try_get_unchecked(2)).collect::<sqlx::Result<HashSet<&[u8]>>>()?;
            let is_new = |claim: &&Claim| !known.contains(claim.name.as_str().as_bytes());
            let new: Vec<_> = claims.iter().filter(is_new).cloned().collect();
            tokens.extend(self.insert(&new, pending).await?);
        }
        Ok(tokens)
    }

    /// Acquires the locks that have no row, if the server can do that without waiting.
    async fn insert(&self, claims: &[Claim], pending: &Arc<PendingAcquire>) -> Result<Tokens, Failure> {
        let Some(text) = self.statements.batches.acquire_new(claims) else { return Ok(Tokens::new()) };
        let tokens = match self.send_acquires(text, pending).await {
            // A conflict must not fail the whole batch, whose other grants may already be committed.
            Err(failure) if failure.is_contention() => Tokens::new(),
            answer => tokens_in(&answer?.rows)?,
        };
        for claim in claims {
            self.tried_insert(claim, tokens.contains_key(&claim.owner));
        }
        Ok(tokens)
    }

    /// Renews exclusive claims with one statement.
    ///
    /// The server reports only how many rows matched. So the result is empty if any claim is lost or evicted, or if
    /// another transaction has locked its row. The caller then renews each claim separately.
    pub(crate) async fn renew_together(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashMap<Owner, Lease>> {
        let mut retries = Retries::IDEMPOTENT;
        loop {
            let connection = self.background().checkout_for_renewal().await?;
            sent.store(true, Relaxed);
            match self.try_renew_batch(connection, claims).await {
                Ok(Some(since)) => {
                    return Ok(claims.iter().map(|claim| (claim.owner, lease(claim, since))).collect());
                }
                Err(failure) if failure.is_disconnect() => self.recover(failure, &mut retries).await?,
                _ => return Ok(HashMap::new()),
            }
        }
    }

    /// Returns the time at which the statement was sent, or `None` if any claim was not renewed.
    async fn try_renew_batch(
        &self,
        mut connection: PooledConnection,
        claims: &[Claim],
    ) -> Result<Option<Moment>, Failure> {
        let since = Moment::now();
        let renewed = sqlx::raw_sql(AssertSqlSafe(self.statements.batches.renew(claims)))
            .execute(&mut *connection)
            .await;
        if !renewed.as_ref().is_err_and(is_disconnect) {
            connection.put_back();
        }
        Ok((renewed?.rows_affected() == claims.len() as u64).then_some(since))
    }

    /// Releases the locks that have no waiters, and returns their owners.
    pub(crate) async fn release_together(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashSet<Owner>, Failure> {
        let (batches, lease) = (&self.statements.batches, claims[0].lease);
        let request = async |text| {
            let connection = self.pool().checkout().await?;
            sent.store(true, Relaxed);
            let late = |answered: Result<Answered, Failure>| async { drop(answered.map(put_back)) };
            put_back(connection.send(lease, |connection| send(connection, text), late).await?)
        };
        let before = request(batches.release(claims)).await?;
        let mut removed = before.rows.iter().map(owner_in).collect::<Result<HashSet<_>, _>>()?;
        if before.changed < claims.len() as u64 {
            // The caller takes a `Failure::Sql` to mean that nothing was released. That is no longer true, so convert
            // the error.
            let after = request(batches.holders(claims)).await;
            for row in after.map_err(|failure| failure.into_error(self.server()))?.rows {
                removed.remove(&owner_in(&row)?);
            }
        }
        Ok(removed)
    }

    async fn send_acquires(&self, text: String, pending: &Arc<PendingAcquire>) -> Result<Answer, Failure> {
        let connection = self.pool().checkout().await?;
        let late = |answered: Answered| async { drop(put_back(answered)) };
        put_back(self.answer_or_kill(connection, pending, |connection| send(connection, text), late).await?)
    }
}

/// Reads the rows of `tokens.sql`.
fn tokens_in(rows: &[MySqlRow]) -> Result<Tokens, Failure> {
    let mut tokens = Tokens::with_capacity(rows.len());
    for row in rows {
        tokens.insert(owner_in(row)?, FencingToken::new(row.try_get_unchecked(1)?));
    }
    Ok(tokens)
}

/// Sends statements that each commit separately. The outer result is an error only if the connection breaks.
async fn send(mut connection: PooledConnection, text: String) -> Result<Answered, Failure> {
    match read(&mut connection, text).await {
        Err(error) if is_disconnect(&error) => Err(error.into()),
        answer => Ok((connection, answer.map_err(Failure::from))),
    }
}

async fn read(connection: &mut MySqlConnection, text: String) -> sqlx::Result<Answer> {
    let (mut parts, mut answer) =
        (connection.fetch_many(sqlx::raw_sql(AssertSqlSafe(text))), Answer::default());
    while let Some(part) = parts.try_next().await? {
        match part {
            Either::Left(done) => answer.changed += done.rows_affected(),
            Either::Right(row) => answer.rows.push(row),
        }
    }
    Ok(answer)
}

/// Returns the connection to its pool, and unwraps the answer. An error other than contention closes the connection
/// instead, because reconnecting may reach a new primary.
fn put_back((connection, answer): Answered) -> Result<Answer, Failure> {
    if answer.as_ref().err().is_none_or(Failure::is_contention) {
        connection.put_back();
    }
    answer
}
