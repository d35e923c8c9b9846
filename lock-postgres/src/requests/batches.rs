use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use lock_core::{
    FencingToken, Result,
    backend::{Attempt, Claim, Moment, Owner, Release},
};
use lock_sql::LockRequests;
use sqlx::Row;

use super::{Requests, owner_in};
use crate::{error::Failure, pending_acquires::PendingAcquire, pool::send};

impl LockRequests for Requests {
    type Pending = PendingAcquire;

    fn begin(&self, claims: &[Claim], sent: Arc<AtomicBool>) -> PendingAcquire {
        self.takes_locks.store(true, Relaxed);
        self.acquires.begin(claims, sent)
    }

    fn may_batch(&self, claim: &Claim) -> bool {
        !self.acquires.contains(claim.owner)
    }

    fn acquire(
        &self,
        claim: &Claim,
        since: Moment,
        pending: &Self::Pending,
    ) -> impl Future<Output = Result<Attempt>> + Send {
        self.acquire_alone(claim, since, pending)
    }

    async fn must_wait(&self, claim: &Claim) -> Result<bool, Failure> {
        let connection = self.pool().checkout().await?;
        Ok(!send(connection, self.statements.must_wait(claim), claim.lease).await?.is_empty())
    }

    fn release(&self, claim: &Claim, sent: &AtomicBool) -> impl Future<Output = Result<Release>> + Send {
        self.release_alone(claim, sent)
    }

    async fn try_acquire_batch(
        &self,
        claims: &[Claim],
        pending: &PendingAcquire,
    ) -> Result<HashMap<Owner, FencingToken>, Failure> {
        let (mut connection, lease) = (self.pool().checkout().await?, claims[0].lease);
        let rows = if self.prepared.is_for(&mut connection).await? {
            let rows =
                self.send_acquire(connection, self.prepared.acquire_batch(claims), lease, pending).await;
            self.prepared.unless_refused(rows)?.unwrap_or_default()
        } else {
            self.send_acquire(connection, self.statements.acquire_batch(claims), lease, pending).await?
        };
        let mut tokens = HashMap::with_capacity(rows.len());
        for row in &rows {
            let token: i64 = row.try_get_unchecked(1)?;
            tokens.insert(owner_in(row)?, FencingToken::new(token.cast_unsigned()));
            if row.try_get_unchecked(2)? {
                self.row_added();
            }
        }
        Ok(tokens)
    }

    async fn try_release_batch(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashSet<Owner>, Failure> {
        let (mut connection, lease) = (self.pool().checkout().await?, claims[0].lease);
        sent.store(true, Relaxed);
        let rows = if self.prepared.is_for(&mut connection).await? {
            let rows = send(connection, self.prepared.release_batch(claims), lease).await;
            self.prepared.unless_refused(rows.map_err(Failure::from))?.unwrap_or_default()
        } else {
            send(connection, self.statements.release_batch(claims), lease).await?
        };
        let names =
            rows.iter().map(|row| row.try_get_unchecked(0)).collect::<sqlx::Result<HashSet<&str>>>()?;
        Ok(claims
            .iter()
            .filter(|claim| names.contains(claim.name.as_str()))
            .map(|claim| claim.owner)
            .collect())
    }
}
