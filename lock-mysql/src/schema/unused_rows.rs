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

const LIMIT: u32 = UnusedRows::LIMIT;

/// A cleanup finds more locks than it deletes, because other clients find the same ones at the same time.
const CANDIDATES: u32 = 4 * LIMIT;

/// How often a cleanup searches if other clients keep deleting all of its candidates first.
const SEARCHES: u32 = 4;

/// Deletes a limited number of locks, shared claims, records and fences that have been unused for a long time. Returns
/// the number of such rows that it has found.
///
/// The tokens of a deleted lock keep growing, because a new token is at least the server's current time.
pub(crate) async fn delete_unused(mut connection: PooledConnection, statements: &Statements) -> u64 {
    let deleted = try_delete_unused(&mut connection, statements).await;
    if let Err(error) = &deleted {
        warn!(?error, "could not delete the rows of unused locks and records");
    }
    if !deleted.as_ref().is_err_and(Failure::is_disconnect) {
        connection.put_back();
    }
    deleted.unwrap_or(0)
}

async fn try_delete_unused(
    connection: &mut PooledConnection,
    statements: &Statements,
) -> Result<u64, Failure> {
    if is_read_only(connection).await? {
        return Ok(0);
    }
    let mut rows = if_permitted(delete_locks(connection, statements).await)?;
    let (records, fences) = (statements.table.records(), statements.table.fences());
    let shares = statements.table.shares();
    let tables = existing_tables(connection, [&records, &fences, &shares]).await?;
    for table in tables.iter().filter(|table| table.comment == COMMENT) {
        let deleted = if table.name == records {
            let deleted =
                sqlx::raw_sql(statements.delete_old_records(LIMIT)).execute(&mut **connection).await;
            deleted.map(|deleted| deleted.rows_affected())
        } else if table.name == shares {
            let delete = |names: &[Vec<u8>]| statements.shares.delete_expired(names);
            delete_found(connection, statements.shares.find_expired(LIMIT), delete)
                .await
                .map(|(found, _)| found)
        } else {
            let delete = |names: &[Vec<u8>]| statements.delete_old_fences(names);
            delete_found(connection, statements.find_old_fences(LIMIT), delete).await.map(|(found, _)| found)
        };
        rows += if_permitted(deleted)?;
    }
    Ok(rows)
}

/// Deletes some unused locks, and returns how many it has found. Returns zero if others have taken or locked all of them
/// in every search, so that the cleanups back off.
async fn delete_locks(connection: &mut PooledConnection, statements: &Statements) -> sqlx::Result<u64> {
    let delete = |names: &[Vec<u8>]| statements.delete_unused(names, LIMIT);
    for _ in 0..SEARCHES {
        let (found, deleted) = delete_found(connection, statements.find_unused(CANDIDATES), delete).await?;
        if deleted > 0 || found < CANDIDATES.into() {
            return Ok(found);
        }
    }
    Ok(0)
}

/// Deletes the rows whose names `find` selects. Returns the number of those names, and of the deleted rows.
async fn delete_found(
    connection: &mut PooledConnection,
    find: AssertSqlSafe<String>,
    delete: impl FnOnce(&[Vec<u8>]) -> AssertSqlSafe<String> + Send,
) -> sqlx::Result<(u64, u64)> {
    let rows = sqlx::raw_sql(find).fetch_all(&mut **connection).await?;
    let names: Vec<Vec<u8>> = rows.iter().map(|row| row.try_get_unchecked(0)).collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Ok((0, 0));
    }
    let deleted = sqlx::raw_sql(delete(&names)).execute(&mut **connection).await?;
    Ok((names.len() as u64, deleted.rows_affected()))
}

/// Skips a table that this user may not clean up.
fn if_permitted(rows: sqlx::Result<u64>) -> Result<u64, Failure> {
    match rows.map_err(Failure::from) {
        Err(failure) if failure.class() == Class::MissingRight => Ok(0),
        rows => rows,
    }
}
