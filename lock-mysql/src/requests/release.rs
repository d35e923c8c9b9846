use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lock_core::{
    Result,
    backend::{Claim, Release},
};
use sqlx::Row;

use super::{Requests, Retries};
use crate::{error::Failure, pool::PooledConnection, transaction::Transaction};

impl Requests {
    /// Releases the lock, or leaves the queue.
    pub(crate) async fn release(&self, claim: &Claim, sent: &AtomicBool) -> Result<Release> {
        let _pending = self.releases.begin(&claim.name);
        self.retry(Retries::NOT_AFTER_DISCONNECT, || self.try_release(claim, sent)).await
    }

    async fn try_release(&self, claim: &Claim, sent: &AtomicBool) -> Result<Release, Failure> {
        let mut connection = self.pool().checkout().await?;
        sent.store(true, Relaxed);
        if !self.contended.contains(&claim.name) {
            let released = sqlx::query(self.statements.release())
                .bind(claim.name.as_str().as_bytes())
                .bind(claim.owner.as_bytes().as_slice())
                .execute(&mut *connection)
                .await?;
            if released.rows_affected() > 0 {
                connection.put_back();
                return Ok(Release::Removed);
            }
        }
        // Boxed, so that the future of an uncontended release stays small.
        Box::pin(self.release_contended(connection, claim)).await
    }

    async fn release_contended(
        &self,
        connection: PooledConnection,
        claim: &Claim,
    ) -> Result<Release, Failure> {
        let transaction = Transaction {
            text: self.statements.release_contended(),
            dialect: self.statements.dialect,
            claim: claim.clone(),
            listener: self.notifications.listener(),
        };
        let row = self.finish(claim, transaction.run(connection).await?).await?;
        let was_there: i64 = row.try_get_unchecked(0)?;
        Ok(if was_there != 0 { Release::Removed } else { Release::Absent })
    }
}
