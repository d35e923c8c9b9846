use lock_sql::{Class, UnusedRows};
use sqlx::{AssertSqlSafe, Row};
use tracing::warn;

use crate::{
    connection::{error::Failure, pool::PooledConnection},
    schema::catalog::{existing_tables, is_read_only},
    statements::Statements,
};

/// The table comment that distinguishes polylock's tables of shared claims, records and fences from an application's
/// tables with the same names.
const COMMENT: &str = "polylock";

/// Deletes a limited number of locks, shared claims, records and fences that have been unused for a long time. Returns
/// the number of deleted rows, or `None` after an error.
///
/// The tokens of a deleted lock keep growing, because a new token is at least the server's current time.
pub(crate) async fn delete_unused(mut connection: PooledConnection, statements: &Statements) -> Option<u64> {
    let deleted = try_delete_unused(&mut connection, statements).await;
    if let Err(error) = &deleted {
        warn!(?error, "could not delete the rows of unused locks and records");
    }
    if !deleted.as_ref().is_err_and(Failure::is_disconnect) {
        connection.put_back();
    }
    deleted.ok()
}

async fn try_delete_unused(
    connection: &mut PooledConnection,
    statements: &Statements,
) -> Result<u64, Failure> {
    if is_read_only(connection).await? {
        return Ok(0);
    }
    let mut rows = delete(connection, statements.delete_unused(UnusedRows::LIMIT)).await?;
    let (records, fences) = (statements.table.records(), statements.table.fences());
    let shares = statements.table.shares();
    let tables = existing_tables(connection, [&records, &fences, &shares]).await?;
    for table in tables.iter().filter(|table| table.comment == COMMENT) {
        let deleted = if table.name == records {
            delete(connection, statements.delete_old_records(UnusedRows::LIMIT)).await
        } else if table.name == shares {
            delete_expired_shares(connection, statements).await
        } else {
            delete_old_fences(connection, statements).await
        };
        // Skip a table that this user may not access.
        rows += deleted
            .or_else(|failure| if failure.class() == Class::MissingRight { Ok(0) } else { Err(failure) })?;
    }
    Ok(rows)
}

async fn delete_old_fences(
    connection: &mut PooledConnection,
    statements: &Statements,
) -> Result<u64, Failure> {
    let old = names(connection, statements.find_old_fences(UnusedRows::LIMIT)).await?;
    if old.is_empty() { Ok(0) } else { delete(connection, statements.delete_old_fences(&old)).await }
}

async fn delete_expired_shares(
    connection: &mut PooledConnection,
    statements: &Statements,
) -> Result<u64, Failure> {
    let expired = names(connection, statements.shares.find_expired(UnusedRows::LIMIT)).await?;
    if expired.is_empty() {
        Ok(0)
    } else {
        delete(connection, statements.shares.delete_expired(&expired)).await
    }
}

async fn delete(connection: &mut PooledConnection, statement: AssertSqlSafe<String>) -> Result<u64, Failure> {
    Ok(sqlx::raw_sql(statement).execute(&mut **connection).await?.rows_affected())
}

async fn names(
    connection: &mut PooledConnection,
    query: AssertSqlSafe<String>,
) -> sqlx::Result<Vec<Vec<u8>>> {
    sqlx::raw_sql(query)
        .fetch_all(&mut **connection)
        .await?
        .iter()
        .map(|row| row.try_get_unchecked(0))
        .collect()
}
