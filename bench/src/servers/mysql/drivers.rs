//! The contenders on MySQL and MariaDB: polylock's statements, a polled lease row, and `GET_LOCK`.

use std::sync::Arc;

use async_trait::async_trait;
use polylock::backend::Owner;
use sqlx::{AssertSqlSafe, MySqlConnection, Row};

use super::probe::{dial, migrate};
use crate::{
    contender::{
        Client, Lock,
        driver::{Driver, LEASE, Locks, on_sql},
    },
    failure::{Failure, Result},
    servers::{
        lease_row::{self, Session, Statements},
        pool::{Lent, Pool},
    },
    target::Target,
};

pub(crate) const ALL: [Driver; 3] = on_sql(
    |target| Box::pin(raw(target)),
    |target| Box::pin(get_lock(target)),
    |target| Box::pin(polled(target)),
);

/// Opens the *raw* contender, which sends polylock's prepared statements for an uncontended lock through a similar
/// pool.
async fn raw(target: &Target) -> Result<Arc<dyn Client>> {
    migrate(target).await?;
    let (pool, table) =
        (Pool::new(target, target.budget.pool(), |target| Box::pin(dial(target))), target.table()?);
    let of_table = |text: &str| text.trim_end().replace("`polylock`", &format!("`{table}`")).into();
    let acquire: Arc<str> = of_table(include_str!("raw/acquire.sql"));
    let release: Arc<str> = of_table(include_str!("raw/release.sql"));
    let insert: Arc<str> = format!("INSERT IGNORE INTO `{table}` (name) VALUES (?)").into();
    Ok(Arc::new(Locks(move |name: &str| {
        Ok(RawLock {
            pool: pool.clone(),
            acquire: acquire.clone(),
            release: release.clone(),
            insert: insert.clone(),
            name: format!("{name}-raw"),
            owner: [0; 16],
        })
    })))
}

struct RawLock {
    pool: Arc<Pool<MySqlConnection>>,
    acquire: Arc<str>,
    release: Arc<str>,
    insert: Arc<str>,
    name: String,
    owner: [u8; 16],
}

impl RawLock {
    async fn take(&self, connection: &mut MySqlConnection) -> Result<bool> {
        let taken = sqlx::query(AssertSqlSafe(self.acquire.clone()))
            .bind(self.owner.as_slice())
            .bind("host:1234")
            .bind(LEASE.as_micros() as u64)
            .bind(self.name.as_bytes())
            .execute(connection)
            .await?;
        Ok(taken.rows_affected() == 1)
    }
}

#[async_trait]
impl Lock for RawLock {
    async fn acquire(&mut self) -> Result {
        self.owner = *Owner::random()?.as_bytes();
        let mut lent = self.pool.lend().await?;
        if !self.take(&mut lent.connection).await? {
            // Insert the row and try again, because a lock has no row before its first use.
            let insert = sqlx::query(AssertSqlSafe(self.insert.clone())).bind(self.name.as_bytes());
            insert.execute(&mut lent.connection).await?;
            if !self.take(&mut lent.connection).await? {
                return Err(Failure::new("the bare lock is taken"));
            }
        }
        self.pool.give_back(lent);
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let mut lent = self.pool.lend().await?;
        let freed = sqlx::query(AssertSqlSafe(self.release.clone()))
            .bind(self.name.as_bytes())
            .bind(self.owner.as_slice())
            .execute(&mut lent.connection)
            .await?;
        self.pool.give_back(lent);
        if freed.rows_affected() == 1 { Ok(()) } else { Err(Failure::new("the bare lock was not held")) }
    }
}

/// Opens the contender for the server's built-in locks, which have no lease or token and end with their connection.
async fn get_lock(target: &Target) -> Result<Arc<dyn Client>> {
    let pool = Pool::new(target, target.budget.session_pool(), |target| Box::pin(dial(target)));
    Ok(Arc::new(Locks(move |name: &str| Ok(GetLock { pool: pool.clone(), name: name.into(), lent: None }))))
}

struct GetLock {
    pool: Arc<Pool<MySqlConnection>>,
    name: String,
    lent: Option<Lent<MySqlConnection>>,
}

#[async_trait]
impl Lock for GetLock {
    async fn acquire(&mut self) -> Result {
        let mut lent = self.pool.lend().await?;
        let get = sqlx::query("SELECT GET_LOCK(?, 3600)").bind(&self.name);
        one(get.fetch_one(&mut lent.connection).await?)?;
        self.lent = Some(lent);
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let mut lent = self.lent.take().ok_or_else(|| Failure::new("the lock is not held"))?;
        let release = sqlx::query("SELECT RELEASE_LOCK(?)").bind(&self.name);
        one(release.fetch_one(&mut lent.connection).await?)?;
        self.pool.give_back(lent);
        Ok(())
    }
}

fn one(row: sqlx::mysql::MySqlRow) -> Result {
    match row.try_get_unchecked::<Option<i64>, _>(0)? {
        Some(1) => Ok(()),
        other => Err(Failure::new(format!("the server's own lock gave {other:?}"))),
    }
}

async fn polled(target: &Target) -> Result<Arc<dyn Client>> {
    let (table, lease) = (target.table()?, LEASE.as_secs());
    let create = format!("INSERT IGNORE INTO `{table}` (owner, name, used) VALUES (UNHEX(?), ?, UTC_DATE())");
    let acquire = format!(
        "UPDATE `{table}` SET owner = UNHEX(?), deadline = UTC_TIMESTAMP(6) + INTERVAL {lease} SECOND \
         WHERE name = ? AND deadline <= UTC_TIMESTAMP(6)"
    );
    let release = format!("UPDATE `{table}` SET deadline = '1970-01-01' WHERE owner = UNHEX(?) AND name = ?");
    let statements = Statements { create: create.into(), acquire: acquire.into(), release: release.into() };
    let pool = Pool::<MySqlConnection>::new(target, target.budget.pool(), |target| Box::pin(dial(target)));
    Ok(lease_row::client(pool, statements))
}

#[async_trait]
impl Session for MySqlConnection {
    async fn change(&mut self, statement: Arc<str>, owner: &str, name: &str) -> Result<u64> {
        let query = sqlx::query(AssertSqlSafe(statement)).bind(owner).bind(name.as_bytes());
        Ok(query.execute(self).await?.rows_affected())
    }
}
