use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor, SqlSafeStr};

use crate::connection::connector::Connector;

pub(crate) type Pools = lock_sql::Pools<Connector>;

/// Connections for requests, one for each that is in flight.
pub(crate) type Pool = lock_sql::Pool<Connector>;

pub(crate) type PooledConnection = lock_sql::PooledConnection<Connector>;

/// Prepares a statement in a request of its own, unless the connection has prepared it already.
///
/// The driver would prepare and execute it in one future, which goes on after its caller has given up. On a slow link,
/// that would take the lock so late that the session is killed, and no connection would be left for the release.
pub(crate) async fn prepare(connection: PooledConnection, text: &Arc<str>) -> sqlx::Result<PooledConnection> {
    if connection.inner().has_prepared(text) {
        return Ok(connection);
    }
    let text = text.clone();
    let request = |mut connection: PooledConnection| async move {
        (&mut *connection).prepare(AssertSqlSafe(text.clone()).into_sql_str()).await?;
        connection.inner().set_prepared(text);
        Ok(connection)
    };
    let late =
        |prepared: sqlx::Result<PooledConnection>| async { drop(prepared.map(PooledConnection::put_back)) };
    // Boxed, so that the future of an uncontended acquire stays small.
    Box::pin(connection.send(Duration::MAX, request, late)).await
}
