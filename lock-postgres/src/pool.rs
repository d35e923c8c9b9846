use std::time::Duration;

use sqlx::{AssertSqlSafe, postgres::PgRow};

use crate::{connection::Connection, connector::Connector};

pub(crate) type Pools = lock_sql::Pools<Connector>;

/// Connections for requests, one for each that is under way.
pub(crate) type Pool = lock_sql::Pool<Connector>;

pub(crate) type PooledConnection = lock_sql::PooledConnection<Connector>;

/// Sends a request about claims with this lease, and returns the connection to its pool, even if the answer comes
/// after the future was dropped.
pub(crate) async fn send(
    connection: PooledConnection,
    text: AssertSqlSafe<String>,
    lease: Duration,
) -> sqlx::Result<Vec<PgRow>> {
    // The application needs its connections back.
    let limit = if matches!(connection.inner(), Connection::Lent(_)) { Duration::ZERO } else { lease };
    let request = |mut connection: PooledConnection| async move {
        let rows = sqlx::raw_sql(text).fetch_all(&mut *connection).await?;
        connection.put_back();
        Ok(rows)
    };
    connection.send(limit, request, |_| async {}).await
}
