use std::time::Duration;

use lock_core::{Error, ErrorKind, backend::Address};
use lock_sql::{__private::unsupported_product, Class, Dialect, server_name};
use sqlx::{MySqlConnection, Row};
use tokio::time::timeout;

use crate::connection::dialect::Mysql;

pub(crate) type Failure = lock_sql::Failure<Mysql>;

/// Returns `true` if the connection cannot be used any more.
pub(crate) fn is_disconnect(error: &sqlx::Error) -> bool {
    error.as_database_error().is_none_or(|error| Mysql::class(error) == Class::Disconnect)
}

/// Returns the error for a server with `read_only` set. polylock checks that setting itself, because the server would
/// still let an administrator write.
pub(crate) fn read_only(server: &Address) -> Error {
    Error::new(
        ErrorKind::Unavailable,
        format!("{} is read-only: connect to the primary", server_name::<Mysql>(server)),
    )
}

/// Returns the error for an answer that none of polylock's statements should produce.
pub(crate) fn unexpected_answer() -> Error {
    Error::new(ErrorKind::Unavailable, "MySQL returned an unexpected answer")
}

/// Adds the product's name to the error if the server speaks MySQL's protocol, but is known to lack statements that
/// polylock needs.
pub(crate) async fn name_product(error: Error, connection: &mut MySqlConnection, limit: Duration) -> Error {
    let asking = sqlx::raw_sql("SELECT VERSION()").fetch_one(connection);
    let Ok(Ok(row)) = timeout(limit, asking).await else { return error };
    let version: &str = row.try_get_unchecked(0).unwrap_or_default();
    let Some(product) = ["TiDB", "Vitess", "PlanetScale"].into_iter().find(|name| version.contains(name))
    else {
        return error;
    };
    unsupported_product(product, &error)
}
