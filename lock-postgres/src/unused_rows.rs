use lock_sql::Class;
use sqlx::AssertSqlSafe;
use tracing::warn;

use crate::{error::Failure, pool::PooledConnection, statements::Statements};

/// Deletes a limited number of locks, shared claims, records and fences that have been unused for a long time. Returns
/// the number of deleted rows, or `None` after an error.
///
/// The tokens of a deleted lock keep growing, because a new token is at least the server's current time.
pub(crate) async fn delete_unused(mut connection: PooledConnection, statements: &Statements) -> Option<u64> {
    let mut rows = 0;
    let mut delete = async |text: String| {
        rows += sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut *connection).await?.rows_affected();
        Ok::<_, Failure>(())
    };
    let is_denied = |failure: &Failure| failure.class() == Class::MissingRight;
    let mut deleted = delete(statements.delete_unused().join("; ")).await;
    // The user may lack permission on some tables, such as the records. In that case, clean each table separately.
    if deleted.as_ref().is_err_and(is_denied) {
        for text in statements.delete_unused() {
            deleted = delete(text.to_string())
                .await
                .or_else(|failure| if is_denied(&failure) { Ok(()) } else { Err(failure) });
            if deleted.is_err() {
                break;
            }
        }
    }
    match &deleted {
        Ok(()) => connection.put_back(),
        Err(failure) => warn!(error = ?failure, "could not delete the rows of unused locks and records"),
    }
    deleted.is_ok().then_some(rows)
}
