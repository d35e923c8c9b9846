use async_trait::async_trait;
use lock_core::{Error, ErrorKind, Guard, Result};
use sqlx::{AssertSqlSafe, Postgres, Transaction};

use crate::{
    connection::error::code,
    sql_text::{NO_LOAD_BALANCE, text},
    statements::{keys::Key, schema::Schema},
};

/// Rejects the transactions of earlier holders of a lock once a later holder has written.
///
/// ```no_run
/// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_postgres as postgres; } }
/// # async fn f(lock: lock_core::Lock, pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
/// use polylock::backend::postgres::Fence;
///
/// let guard = lock.acquire().await?;
/// let mut transaction = pool.begin().await?;
/// guard.fence(&mut transaction).await?;
/// sqlx::query("UPDATE orders SET state = 'charged' WHERE id = 42").execute(&mut *transaction).await?;
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
///
/// The lock can be on any server. The database of the transaction needs the schema `polylock`, which
/// [`PostgresOptions::migration`](crate::PostgresOptions::migration) creates. For another schema, or from other
/// programs, call its function: `SELECT locks.fence('orders/42', 1797972442202579)`.
#[async_trait]
pub trait Fence {
    /// Stores this guard's fencing token in the transaction, or aborts the transaction if a later holder of the
    /// lock has committed a larger token. Once you commit, this call fails for all earlier holders.
    ///
    /// Call this before the transaction reads the data that it will change. A later holder waits here until the
    /// transaction ends. Set `idle_in_transaction_session_timeout` on the server, so that a process that freezes in the
    /// middle of its transaction cannot block later holders forever.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Lost`] if a later holder has written. Returns [`ErrorKind::InvalidInput`] if the database
    /// lacks the schema. Returns [`ErrorKind::Denied`] if the user lacks the required permissions. Returns
    /// [`ErrorKind::Unavailable`] if the server did not answer, the table has no primary key, or the server refused the
    /// request for another reason.
    ///
    /// After any error, roll the transaction back. `commit` would return `Ok`, but write nothing.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the transaction in an unknown state. Roll it back.
    async fn fence(&self, transaction: &mut Transaction<'_, Postgres>) -> Result<()>;
}

#[async_trait]
impl Fence for Guard {
    async fn fence(&self, transaction: &mut Transaction<'_, Postgres>) -> Result<()> {
        let (name, token) = (text(self.name().as_str()), self.fencing_token());
        let request =
            sqlx::raw_sql(AssertSqlSafe(format!("{NO_LOAD_BALANCE} SELECT polylock.fence({name}, {token})")));
        request.execute(&mut **transaction).await.map(drop).map_err(|error| {
            let name = self.name().as_str();
            let (kind, text) = match code(&error).as_deref() {
                Some("55000") => {
                    let text = format!("a later holder of the lock {name:?} has written: `polylock.fences` has a token above {token}");
                    return Error::new(ErrorKind::Lost, text);
                }
                Some("3F000" | "42P01" | "42883") => {
                    let text = "the database has no schema `polylock`; run the SQL from `polylock schema` or `PostgresOptions::migration`";
                    (ErrorKind::InvalidInput, text.to_owned())
                }
                Some("42P10") => return Key::FENCES.error(&Schema::default()),
                Some("42501") => (ErrorKind::Denied, "the user lacks the permissions for fenced transactions".to_owned()),
                _ => {
                    let text = format!("PostgreSQL did not check the fencing token of the lock {name:?}");
                    (ErrorKind::Unavailable, text)
                }
            };
            Error::new(kind, text).with_source(error)
        })
    }
}
