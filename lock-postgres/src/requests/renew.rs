use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Claim, Lease, Moment, Owner, Renewal},
};
use lock_sql::{Renew, Retries, Retry as _, lease};
use sqlx::{AssertSqlSafe, Row, postgres::PgRow};

use super::{Requests, owner_in};
use crate::{connector::Connector, error::Failure, pool::Pool};

#[async_trait]
impl Renew for Requests {
    type Connector = Connector;

    fn pool(&self) -> &Arc<Pool> {
        self.background()
    }

    /// Does not renew locks that are lost or evicted, or whose rows are locked by another transaction.
    async fn renew_batch(&self, claims: &[Claim], sent: &AtomicBool) -> Result<HashMap<Owner, Lease>> {
        self.retry(Retries::IDEMPOTENT, || self.try_renew_batch(claims, sent)).await
    }

    async fn renew(&self, claim: &Claim, sent: &AtomicBool) -> Result<Renewal> {
        self.retry(Retries::IDEMPOTENT, || self.try_renew(claim, sent)).await
    }

    async fn renew_shares(&self, claims: &[Claim], sent: &AtomicBool) -> Result<HashMap<Owner, Renewal>> {
        self.retry(Retries::IDEMPOTENT.about(&claims[0]), || self.try_renew_shares(claims, sent)).await
    }
}

impl Requests {
    async fn try_renew_batch(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashMap<Owner, Lease>, Failure> {
        let (rows, since) = self.send_renewal(self.statements.renew_batch(claims), sent).await?;
        let lease = lease(&claims[0], since);
        rows.iter().map(|row| Ok((owner_in(row)?, lease))).collect()
    }

    async fn try_renew(&self, claim: &Claim, sent: &AtomicBool) -> Result<Renewal, Failure> {
        let (rows, since) = self.send_renewal(self.statements.renew(claim), sent).await?;
        Ok(match rows.first().map(|row| row.try_get_unchecked(0)).transpose()? {
            Some(true) => Renewal::Evicted,
            Some(false) => Renewal::Kept(lease(claim, since)),
            None => Renewal::Lost,
        })
    }

    async fn try_renew_shares(
        &self,
        claims: &[Claim],
        sent: &AtomicBool,
    ) -> Result<HashMap<Owner, Renewal>, Failure> {
        let (rows, since) = self.send_renewal(self.statements.renew_shares(claims), sent).await?;
        let kept = Renewal::Kept(lease(&claims[0], since));
        let renewal = |row: &PgRow| {
            Ok((owner_in(row)?, if row.try_get_unchecked(1)? { Renewal::Evicted } else { kept }))
        };
        rows.iter().map(renewal).collect()
    }

    /// Returns the rows, and when the statement was sent.
    async fn send_renewal(
        &self,
        text: AssertSqlSafe<String>,
        sent: &AtomicBool,
    ) -> Result<(Vec<PgRow>, Moment), Failure> {
        let mut connection = self.background().checkout_for_renewal().await?;
        sent.store(true, Relaxed);
        let since = Moment::now();
        let rows = sqlx::raw_sql(text).fetch_all(&mut *connection).await.map_err(Failure::from);
        // The server may have no other connection left. After other errors, a new one may find a new primary.
        if rows.as_ref().err().is_none_or(Failure::is_contention) {
            connection.put_back();
        }
        Ok((rows?, since))
    }
}
