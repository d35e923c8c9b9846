use std::{borrow::Cow, time::Duration};

use lock_core::{Error, ErrorKind};
use lock_sql::{__private::unsupported_product, Class};
use sqlx::{PgConnection, Row};
use tokio::time::timeout;

use super::{dialect::Postgres, error_codes};

pub(crate) type Failure = lock_sql::Failure<Postgres>;

/// Returns the error for an answer that none of polylock's statements should produce.
pub(crate) fn unexpected_answer() -> Error {
    Error::new(ErrorKind::Unavailable, "PostgreSQL returned an unexpected answer")
}

/// Returns the SQLSTATE code of a server error.
pub(crate) fn code(error: &sqlx::Error) -> Option<Cow<'_, str>> {
    error.as_database_error()?.code()
}

/// Returns `true` if the error was caused by an invalid name, a missing permission or another transaction, so that
/// reconnecting would not help.
pub(crate) fn is_about_the_request(error: &sqlx::Error) -> bool {
    code(error).is_some_and(|code| {
        let class = error_codes::class(&code, "");
        matches!(class, Class::Conflict | Class::Interruption | Class::LockedRow | Class::MissingRight)
            || error_codes::kind(&code) == ErrorKind::InvalidInput
    })
}

/// Adds the product's name to an error if the server is CockroachDB, which speaks PostgreSQL's protocol but lacks
/// statements that polylock needs.
pub(crate) async fn name_product<T: Send>(
    outcome: Result<T, Error>,
    connection: &mut PgConnection,
    limit: Duration,
) -> Result<T, Error> {
    let Err(error) = outcome else { return outcome };
    if !matches!(timeout(limit, is_cockroach(connection)).await, Ok(Ok(true))) {
        return Err(error);
    }
    Err(unsupported_product("CockroachDB", &error))
}

async fn is_cockroach(connection: &mut PgConnection) -> sqlx::Result<bool> {
    let row = match sqlx::raw_sql("SELECT version()").fetch_one(&mut *connection).await {
        // An earlier error has aborted the transaction that creates the schema, so roll it back first.
        Err(error) if code(&error).as_deref() == Some("25P02") => {
            sqlx::raw_sql("ROLLBACK; SELECT version()").fetch_one(connection).await?
        }
        row => row?,
    };
    Ok(row.try_get_unchecked::<&str, _>(0)?.contains("CockroachDB"))
}
