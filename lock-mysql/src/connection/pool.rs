use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor, SqlSafeStr, mysql::MySqlRow};

use crate::connection::{connector::Connector, error::Failure};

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

/// Runs a read, and returns its rows with the connection. If a table is locked, the connection goes back to its pool,
/// because the server may be too full for another one.
pub(crate) async fn read(
    mut connection: PooledConnection,
    text: AssertSqlSafe<String>,
) -> Result<(PooledConnection, Vec<MySqlRow>), Failure> {
    match sqlx::raw_sql(text).fetch_all(&mut *connection).await.map_err(Failure::from) {
        Ok(rows) => Ok((connection, rows)),
        Err(failure) => {
            if failure.is_contention() {
                connection.put_back();
            }
            Err(failure)
        }
    }
}
