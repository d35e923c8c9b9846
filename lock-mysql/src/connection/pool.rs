use std::{sync::Arc, time::Duration};

use lock_sql::{Class, round_trip_done};
use sqlx::{AssertSqlSafe, Executor, SqlSafeStr, mysql::MySqlRow};

use crate::connection::{connector::Connector, error::Failure};

pub(crate) type Pools = lock_sql::Pools<Connector>;

/// A pool that provides one connection for each request in flight.
pub(crate) type Pool = lock_sql::Pool<Connector>;

pub(crate) type PooledConnection = lock_sql::PooledConnection<Connector>;

/// Prepares a statement in a request of its own, unless the connection has prepared it already.
///
/// The driver would prepare and execute the statement in one future, which keeps running after its caller has given up.
/// On a slow network, the acquire would then be sent so late that its session is killed, and no connection would be
/// left for the release.
pub(crate) async fn prepare(
    connection: PooledConnection,
    text: &Arc<str>,
) -> Result<PooledConnection, Failure> {
    if connection.inner().has_prepared(text) {
        return Ok(connection);
    }
    let text = text.clone();
    let request = |mut connection: PooledConnection| async move {
        let prepared = (&mut *connection).prepare(AssertSqlSafe(text.clone()).into_sql_str()).await;
        let (connection, _) = or_put_back(connection, prepared).await?;
        connection.inner().set_prepared(text);
        Ok(connection)
    };
    let late = |prepared: Result<PooledConnection, Failure>| async {
        drop(prepared.map(PooledConnection::put_back))
    };
    // Box this call, so that the future of an uncontended acquire stays small.
    Box::pin(connection.send(Duration::MAX, request, late)).await
}

/// Runs statements, and returns their rows with the connection.
///
/// Never use the driver's `fetch_one` or `fetch_optional` for the outcome of a write. They return at the first row, but
/// Galera can report a failed commit after that row.
pub(crate) async fn read(
    mut connection: PooledConnection,
    text: AssertSqlSafe<String>,
) -> Result<(PooledConnection, Vec<MySqlRow>), Failure> {
    let rows = sqlx::raw_sql(text).fetch_all(&mut *connection).await;
    or_put_back(connection, rows).await
}

/// Returns an answer together with its connection.
///
/// If the request has failed because of another transaction or a missing table, the connection returns to its pool,
/// because the server may be too full for a replacement. Any other error closes the connection, because reconnecting
/// may reach a new primary.
pub(crate) async fn or_put_back<T: Send>(
    mut connection: PooledConnection,
    answer: Result<T, impl Into<Failure> + Send>,
) -> Result<(PooledConnection, T), Failure> {
    let failure: Failure = match answer {
        Ok(answer) => return Ok((connection, answer)),
        Err(error) => error.into(),
    };
    if failure.is_contention() || failure.class() == Class::MissingObject {
        round_trip_done();
        // Roll back first, because an error ends only its statement, and the transaction may still hold row locks.
        if connection.execute("ROLLBACK").await.is_ok() {
            connection.put_back();
        }
    }
    Err(failure)
}
