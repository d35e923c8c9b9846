use std::sync::Arc;

use lock_core::{Result, backend::current_runtime};
use lock_sql::SqlBackend;
use sqlx::PgPool;

use crate::{PostgresOptions, connector::Connector, pool::Pools, requests::Requests, setup::set_up};

/// A backend that keeps locks in a PostgreSQL database.
///
/// A lock is a row with its owner, its fencing token, and its deadline by the server's clock. The [crate's
/// documentation](crate) says what is guaranteed, which rights the user needs, and what operators see.
///
/// If the caller of a request is gone, the request goes on in a task of its own for a moment, so that its
/// connection can be used again. After that, the connection is closed, unless it waits for the late answer to an
/// acquire or a release. Renewals run on polylock's background
/// thread, on connections of their own.
#[derive(Debug)]
pub struct PostgresBackend(SqlBackend<Requests>);

impl PostgresBackend {
    /// Connects, creates the schema if it does not exist, and reads what the server guarantees.
    ///
    /// Connections belong to the current runtime.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for invalid options. `Denied` for a wrong user, password or
    /// certificate, or if the user may not create the schema. `ForeignData` if the schema was not
    /// created by polylock. `Unsupported` if the server is too old. `Unavailable` if the server cannot be reached,
    /// or the tables lack their primary keys, as during a restore. `NoRuntime` outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connection. The schema may have been created.
    ///
    /// ```no_run
    /// # async fn f() -> lock_core::Result<()> {
    /// use lock_postgres::{PostgresBackend, PostgresOptions};
    ///
    /// let options = PostgresOptions::new("127.0.0.1", "app", "locks").password_file("/run/secrets/postgres");
    /// let locks = lock_core::Locks::new(PostgresBackend::connect(options).await?)?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(options: PostgresOptions) -> Result<Self> {
        current_runtime()?;
        let connector = Connector::new(&options).await?;
        // Only the first pool borrows connections. Renewals do not depend on the application's runtime.
        let background = Arc::new(connector.without_borrowing());
        let pools = Pools::open(Arc::new(connector), &background, options.sql.connections)?;
        let (guarantees, statements, prepared) = set_up(&pools, &options).await?;
        SqlBackend::new(Requests::new(pools, statements, prepared, &guarantees), guarantees).map(Self)
    }

    /// Uses the connections of an application's pool to acquire and release locks, in the schema `polylock`. This is
    /// [`connect`](Self::connect) with [`PostgresOptions::from_pool`], which says how many connections are used.
    ///
    /// # Errors
    ///
    /// Those of [`connect`](Self::connect).
    ///
    /// # Cancel safety
    ///
    /// That of [`connect`](Self::connect).
    ///
    /// ```no_run
    /// # async fn f(pool: sqlx::PgPool) -> lock_core::Result<()> {
    /// let locks = lock_core::Locks::new(lock_postgres::PostgresBackend::from_pool(pool).await?)?;
    /// # Ok(()) }
    /// ```
    pub async fn from_pool(pool: PgPool) -> Result<Self> {
        Self::connect(PostgresOptions::from_pool(pool)).await
    }
}

lock_core::forward_backend!(impl for PostgresBackend, self => self.0);
