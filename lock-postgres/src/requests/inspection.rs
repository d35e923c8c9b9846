use lock_core::{
    Name, Result,
    backend::{Owner, ServerInfo},
    guarantees::Wakeup,
    state::LockStatus,
};
use lock_sql::{ClaimRow, OperatorRequests, RowRequests as _, if_shares_exist, lock_status, may_be_shared};
use sqlx::{Row, postgres::PgRow};

use super::Requests;
use crate::{
    connection::{error::Failure, pool::fetch},
    server_info,
    sql_text::from_uuid,
};

impl OperatorRequests for Requests {
    async fn server_info(&self, wakeup: Wakeup) -> Result<ServerInfo> {
        server_info::read(self.pool().connector(), &self.statements, wakeup).await
    }

    async fn status(&self, name: &Name) -> Result<LockStatus, Failure> {
        let rows = fetch(self.pool().checkout().await?, self.statements.status(name)).await?;
        let mut status = lock_status(rows.iter().map(claim).collect::<sqlx::Result<_>>()?);
        if may_be_shared(&status) && rows[0].try_get_unchecked::<Option<bool>, _>(6)? == Some(true) {
            let rows = fetch(self.pool().checkout().await?, self.statements.status_of_shares(name)).await?;
            status = lock_status(rows.iter().map(claim_with_shares).collect::<sqlx::Result<_>>()?);
        }
        Ok(status)
    }

    async fn names(&self, prefix: &str) -> Result<Vec<Name>, Failure> {
        let rows = fetch(self.pool().checkout().await?, self.statements.names(prefix)).await?;
        // Skip invalid names, which only another program can have stored.
        let name = |row: &PgRow| Ok(Name::new(row.try_get_unchecked::<String, _>(0)?).ok());
        rows.iter().filter_map(|row| name(row).transpose()).collect()
    }

    async fn evict(&self, name: &Name, owner: Owner) -> Result<bool, Failure> {
        let mut connection = self.checkout_for(name).await?;
        let marked = sqlx::raw_sql(self.statements.evict(name, owner)).execute(&mut *connection).await?;
        let marked = marked.rows_affected() > 0 || {
            let marked =
                sqlx::raw_sql(self.statements.evict_shares(name, owner)).execute(&mut *connection).await;
            if_shares_exist(marked)?.is_some_and(|marked| marked.rows_affected() > 0)
        };
        connection.put_back();
        Ok(marked)
    }

    async fn close(&self) {
        let listener = async {
            if let Some(notifications) = &self.notifications {
                notifications.close().await;
            }
        };
        tokio::join!(self.pools.close(), listener);
        self.pools.background().connector().login.access.close().await;
    }
}

/// Reads a row of `status.sql`.
fn claim(row: &PgRow) -> sqlx::Result<ClaimRow> {
    Ok(ClaimRow {
        owner: from_uuid(row.try_get_unchecked(0)?),
        label: row.try_get_unchecked(1)?,
        remaining: row.try_get_unchecked(2)?,
        token: row.try_get_unchecked::<Option<i64>, _>(3)?.map(i64::cast_unsigned),
        held_for: row.try_get_unchecked(4)?,
        evicted: row.try_get_unchecked(5)?,
        shares: None,
    })
}

/// Reads a row of `shares/status.sql`.
fn claim_with_shares(row: &PgRow) -> sqlx::Result<ClaimRow> {
    let shares = row.try_get_unchecked::<Option<i64>, _>(6)?.map(i64::cast_unsigned);
    Ok(ClaimRow { shares, ..claim(row)? })
}
