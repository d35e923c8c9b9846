//! Sends the single statements for a lock that has no waiters, and handles answers that arrive after a timeout.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use lock_core::backend::{Claim, Moment};
use sqlx::{AssertSqlSafe, Either, mysql::MySqlQueryResult};

use super::{Requests, pending_acquires::PendingAcquire};
use crate::{
    connection::{
        error::Failure,
        pool::{PooledConnection, or_put_back, prepare},
    },
    sql_text::{hex, with_literals},
    statements::Dialect,
};

/// How long inserts leave out the check of the tables after it has passed. The check slows down a stream of new names
/// even when it skips the catalog, and the insert has its own guard against a missing primary key.
const INSERTS_SKIP_CHECK_FOR: Duration = Duration::from_millis(50);

type Updated = Result<(PooledConnection, MySqlQueryResult), Failure>;

impl Requests {
    /// Sends `acquire.sql`.
    pub(crate) async fn take_free_row(
        &self,
        connection: PooledConnection,
        claim: &Claim,
        pending: &Arc<PendingAcquire>,
    ) -> Updated {
        let connection = prepare(connection, self.statements.acquire_text(claim)).await?;
        let (statements, ours) = (self.statements.clone(), claim.clone());
        let request = |mut connection: PooledConnection| async move {
            let acquired = statements.acquire(&ours).execute(&mut *connection).await;
            or_put_back(connection, acquired).await
        };
        self.answer_or_kill(connection, pending, request, put_back).await
    }

    /// Sends `acquire_new.sql`, and returns the fencing token if the lock had no row.
    pub(crate) async fn insert_row(
        &self,
        mut connection: PooledConnection,
        claim: &Claim,
        pending: &Arc<PendingAcquire>,
    ) -> Result<Option<u64>, Failure> {
        let (statements, ours, began) = (self.statements.clone(), claim.clone(), Moment::now());
        let must_check = began >= *self.table_check_due.lock();
        let text =
            Arc::clone(if must_check { &statements.check_and_acquire_new } else { &statements.acquire_new });
        if statements.dialect == Dialect::MariaDb {
            connection = prepare(connection, &text).await?;
        }
        let request = |mut connection: PooledConnection| async move {
            let token = statements.run_acquire_new(text, &mut connection, &ours).await;
            or_put_back(connection, token).await
        };
        let (connection, token) = self.answer_or_kill(connection, pending, request, put_back).await?;
        connection.put_back();
        if must_check {
            *self.table_check_due.lock() = began + INSERTS_SKIP_CHECK_FOR;
        }
        Ok(token)
    }

    /// Sends `release.sql`. Sets `is_gone` if that frees the lock, even if the answer is late.
    pub(crate) async fn free_row(
        &self,
        connection: PooledConnection,
        claim: &Claim,
        is_gone: Arc<AtomicBool>,
    ) -> Updated {
        let text = self.statements.release();
        let (name, owner) = (claim.name.as_str().as_bytes(), claim.owner.as_bytes().as_slice());
        // Do not prepare the statement first, because that would keep the lock taken for another round trip.
        let query = if connection.inner().has_prepared(text) {
            Either::Left(sqlx::query(AssertSqlSafe(text.clone())).bind(name).bind(owner))
        } else {
            Either::Right(sqlx::raw_sql(with_literals(text, &[&hex(name), &hex(owner)])))
        };
        let request = |mut connection: PooledConnection| async move {
            let released = match query {
                Either::Left(prepared) => prepared.execute(&mut *connection).await,
                Either::Right(text) => text.execute(&mut *connection).await,
            };
            is_gone.fetch_or(released.as_ref().is_ok_and(|done| done.rows_affected() > 0), Relaxed);
            or_put_back(connection, released).await
        };
        let (contended, name) = (self.contended.clone(), claim.name.clone());
        let late = |answer: Updated| async move {
            let Ok((connection, released)) = answer else { return };
            if released.rows_affected() == 0 {
                // Mark the lock as contended, so that the retry starts with the transaction. The retry may also
                // time out after one request.
                contended.set(&name, true);
            }
            connection.put_back();
        };
        connection.send(claim.lease, request, late).await
    }
}

async fn put_back<T: Send>((connection, _late_answer): (PooledConnection, T)) {
    connection.put_back();
}
