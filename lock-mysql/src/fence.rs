use async_trait::async_trait;
use lock_core::{Error, ErrorKind, Guard, Result};
use lock_sql::Class;
use sqlx::{MySql, Row, Transaction};

use crate::{
    connection::error::Failure,
    schema::damage::{self, Damage},
    sql_text::{hex, on_one_line, on_primary, with_literals},
    statements::{layout::FENCES, table::Table},
};

/// Rejects the transactions of earlier holders of a lock once a later holder has written.
///
/// ```no_run
/// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_mysql as mysql; } }
/// # async fn f(lock: lock_core::Lock, pool: sqlx::MySqlPool) -> Result<(), Box<dyn std::error::Error>> {
/// use polylock::backend::mysql::Fence;
///
/// let guard = lock.acquire().await?;
/// let mut transaction = pool.begin().await?;
/// guard.fence(&mut transaction).await?;
/// sqlx::query("UPDATE orders SET state = 'charged' WHERE id = 42").execute(&mut *transaction).await?;
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
///
/// The lock can be on any server. The database of the transaction needs the table `polylock_fence`, which
/// [`MysqlOptions::migration`](crate::MysqlOptions::migration) creates.
#[async_trait]
pub trait Fence {
    /// Stores this guard's fencing token in the transaction, or fails if a later holder of the lock has committed a
    /// larger token. Once you commit, this call fails for all earlier holders.
    ///
    /// Call it before the transaction reads what it will change. A later holder waits here until the transaction ends.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::Lost`] if a later holder has written. Returns [`ErrorKind::InvalidInput`] if the database
    /// lacks the table. Returns [`ErrorKind::Denied`] if the user lacks the required permissions. Returns
    /// [`ErrorKind::Unavailable`] if the server did not answer, or refused the request for another reason. Returns
    /// [`ErrorKind::ForeignData`] if the table is damaged.
    ///
    /// After any error, drop the transaction to roll it back. The server would still allow you to commit it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future leaves the transaction in an unknown state. Roll it back.
    async fn fence(&self, transaction: &mut Transaction<'_, MySql>) -> Result<()>;
}

#[async_trait]
impl Fence for Guard {
    async fn fence(&self, transaction: &mut Transaction<'_, MySql>) -> Result<()> {
        let (name, token) = (self.name().as_str(), self.fencing_token().value());
        let later = match store_token(transaction, name, token).await.map_err(Failure::from) {
            Ok(stored) if stored.len() != 1 => return Err(damaged()),
            Ok(stored) if stored == [token] => return Ok(()),
            Ok(stored) => stored[0],
            // With `innodb_snapshot_isolation`, MariaDB rolls back if any holder has written since the transaction's
            // first read. Only the stored token shows whether that was a later holder.
            Err(failure) if failure.class() == Class::Conflict => {
                let later = read_token(transaction, name).await.ok().filter(|stored| *stored > token);
                later.ok_or_else(|| to_error(name, failure))?
            }
            Err(failure) => return Err(to_error(name, failure)),
        };
        let text = format!(
            "a later holder of the lock {name:?} has written: its token is {later}, and this guard's is {token}"
        );
        Err(Error::new(ErrorKind::Lost, text))
    }
}

async fn read_token(transaction: &mut Transaction<'_, MySql>, name: &str) -> sqlx::Result<u64> {
    let read = on_primary(format!("SELECT token FROM `polylock_fence` WHERE name = {}", hex(name)));
    read.fetch_one(&mut **transaction).await?.try_get_unchecked(0)
}

/// Stores the token unless a larger one is stored for the lock, and returns the token of each row of the lock.
async fn store_token(
    transaction: &mut Transaction<'_, MySql>,
    name: &str,
    token: u64,
) -> sqlx::Result<Vec<u64>> {
    let (name, token) = (hex(name), token.to_string());
    let text = on_one_line(include_str!("statements/fence.sql"));
    let request = sqlx::raw_sql(with_literals(&text, &[&name, &token, &token, &name]));
    request.fetch_all(&mut **transaction).await?.iter().map(|row| row.try_get_unchecked(0)).collect()
}

fn to_error(name: &str, failure: Failure) -> Error {
    if damage::may_cause(&failure) {
        return damaged();
    }
    let (kind, text) = if failure.class() == Class::MissingObject {
        let text = "the database has no table `polylock_fence`; run the SQL from `polylock schema` or `MysqlOptions::migration`";
        (ErrorKind::InvalidInput, text.to_owned())
    } else if failure.class() == Class::MissingRight {
        (ErrorKind::Denied, "the user may not use the table `polylock_fence`".to_owned())
    } else if failure.class() == Class::Conflict {
        let text = "the server rolled the transaction back after a conflict; retry it, and call `fence` before its first read";
        (ErrorKind::Unavailable, text.to_owned())
    } else {
        (ErrorKind::Unavailable, format!("MySQL did not check the fencing token of the lock {name:?}"))
    };
    match failure {
        Failure::Sql(error, _) => Error::new(kind, text).with_source(error),
        Failure::Other(error) => error,
    }
}

fn damaged() -> Error {
    Damage::of_key(&Table::default(), FENCES).into()
}
