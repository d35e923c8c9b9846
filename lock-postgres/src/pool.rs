use std::time::Duration;

use sqlx::{Execute, Executor, Postgres, postgres::PgRow};

use crate::{connection::Connection, connector::Connector, error::is_about_the_request};

pub(crate) type Pools = lock_sql::Pools<Connector>;

/// Connections for requests, one for each that is in flight.
pub(crate) type Pool = lock_sql::Pool<Connector>;

pub(crate) type PooledConnection = lock_sql::PooledConnection<Connector>;

/// Sends a request about claims with this lease, and returns the connection to its pool, even if the answer comes
/// after the future was dropped.
pub(crate) async fn send(
    connection: PooledConnection,
    statements: impl Execute<'static, Postgres> + 'static,
    lease: Duration,
) -> sqlx::Result<Vec<PgRow>> {
    // The application needs its connections back.
    let limit = if matches!(connection.inner(), Connection::Lent(_)) { Duration::ZERO } else { lease };
    let request = |connection| fetch(connection, statements);
    connection.send(limit, request, |_| async {}).await
}

/// Sends statements, and returns the connection to its pool, also if the server has refused them.
pub(crate) async fn fetch(
    mut connection: PooledConnection,
    statements: impl Execute<'static, Postgres> + 'static,
) -> sqlx::Result<Vec<PgRow>> {
    let rows = connection.fetch_all(statements).await;
    // The server may have no other connection left. After other errors, a new one may find a new primary.
    if rows.as_ref().err().is_none_or(is_about_the_request) {
        connection.put_back();
    }
    rows
}
