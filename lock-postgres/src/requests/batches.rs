//! Acquires, renews and releases many claims with one statement.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use lock_core::{
    FencingToken, Result,
    backend::{Claim, Lease, Owner, Renewal},
};
use lock_sql::{RowRequests as _, lease};
use sqlx::{Row, postgres::PgRow};

use super::{Requests, owner_in, pending_acquires::PendingAcquire};
use crate::connection::{error::Failure, pool::send};

impl Requests {
    /// Acquires the locks that are free and have no waiters, and returns the token of each new holder.
    pub(crate) async fn acquire_together(
        &self,
        claims: &[Claim],
        pending: &PendingAcquire,
    ) -> Result<HashMap<Owner, FencingToken>, Failure> {
        let (mut connection, lease) = (self.pool().checkout().await?, claims[0].lease);
        let rows = if self.prepared.should_use(&mut connection).await? {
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

    /// Renews exclusive claims. Skips a claim that is lost or evicted, or whose row another transaction has locked.
    pub(crate) async fn try_renew_batch(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashMap<Owner, Lease>, Failure> {
        let connection = self.background().checkout_for_renewal().await?;
        let (rows, since) = self.send_renewal(connection, self.statements.renew_batch(claims), sent).await?;
        let lease = lease(&claims[0], since);
        rows.iter().map(|row| Ok((owner_in(row)?, lease))).collect()
    }

    /// Renews claims that share one lock. The result omits the claims that have lost the lock.
    pub(crate) async fn try_renew_shares(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashMap<Owner, Renewal>, Failure> {
        let connection = self.checkout_to_renew(&claims[0].name).await?;
        let (rows, since) = self.send_renewal(connection, self.statements.renew_shares(claims), sent).await?;
        let kept = Renewal::Kept(lease(&claims[0], since));
        let renewal = |row: &PgRow| {
            Ok((owner_in(row)?, if row.try_get_unchecked(1)? { Renewal::Evicted } else { kept }))
        };
        rows.iter().map(renewal).collect()
    }

    /// Releases the locks that have no waiters, and returns their owners.
    pub(crate) async fn release_together(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashSet<Owner>, Failure> {
        let (mut connection, lease) = (self.pool().checkout().await?, claims[0].lease);
        sent.store(true, Relaxed);
        let rows = if self.prepared.should_use(&mut connection).await? {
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
