use sqlx::AssertSqlSafe;
use tracing::warn;

use crate::{connection::pool::PooledConnection, statements::Statements};

/// Deletes a limited number of locks, shared claims, records and fences that have been unused for a long time. Returns
/// the number of deleted rows.
///
/// The tokens of a deleted lock keep growing, because a new token is at least the server's current time.
pub(crate) async fn delete_unused(mut connection: PooledConnection, statements: &Statements) -> u64 {
    let text = AssertSqlSafe(statements.delete_unused().join("; "));
    match sqlx::raw_sql(text).execute(&mut *connection).await {
        Ok(deleted) => {
            connection.put_back();
            deleted.rows_affected()
        }
        Err(error) => {
            warn!(%error, "could not delete the rows of unused locks and records");
            0
        }
    }
}
