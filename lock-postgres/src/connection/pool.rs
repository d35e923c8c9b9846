use std::time::Duration;

use sqlx::{Execute, Executor, Postgres, postgres::PgRow};

use super::{connector::Connector, error::is_about_the_request};
use crate::connection::Connection;

pub(crate) type Pools = lock_sql::Pools<Connector>;

/// A pool that provides one connection for each request in flight.
pub(crate) type Pool = lock_sql::Pool<Connector>;

pub(crate) type PooledConnection = lock_sql::PooledConnection<Connector>;

/// Sends a request, and returns the connection to its pool. If the future is dropped, the connection waits in the
/// background for up to `lease`, so that it can be reused after a late answer.
pub(crate) async fn send(
    connection: PooledConnection,
    statements: impl Execute<'static, Postgres> + 'static,
    lease: Duration,
) -> sqlx::Result<Vec<PgRow>> {
    // A borrowed connection does not wait for a late answer, because it would occupy a place in the application's pool.
    let limit = if matches!(connection.inner(), Connection::Lent(_)) { Duration::ZERO } else { lease };
    let request = |connection| fetch(connection, statements);
    connection.send(limit, request, |_| async {}).await
}

/// Sends statements, and returns the connection to its pool unless an error suggests reconnecting.
pub(crate) async fn fetch(
    mut connection: PooledConnection,
    statements: impl Execute<'static, Postgres> + 'static,
) -> sqlx::Result<Vec<PgRow>> {
    let rows = connection.fetch_all(statements).await;
    // Keep the connection unless the error suggests a broken connection or a failover. The server may be too full to
    // accept a replacement.
    if rows.as_ref().err().is_none_or(is_about_the_request) {
        connection.put_back();
    }
    rows
}
