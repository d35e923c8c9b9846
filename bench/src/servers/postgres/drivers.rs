//! The contenders on PostgreSQL: polylock's statements, a polled lease row, and advisory locks.

use std::sync::Arc;

use async_trait::async_trait;
use polylock::backend::Owner;
use sqlx::{
    AssertSqlSafe, PgConnection,
    postgres::{PgAdvisoryLock, PgAdvisoryLockGuard},
};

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
    |target| Box::pin(advisory(target)),
    |target| Box::pin(polled(target)),
);

/// Opens the *raw* contender, which sends polylock's prepared statements for an uncontended lock through a similar
/// pool.
async fn raw(target: &Target) -> Result<Arc<dyn Client>> {
    migrate(target).await?;
    let (pool, schema) =
        (Pool::new(target, target.budget.pool(), |target| Box::pin(dial(target))), target.table()?);
    let [create, acquire, release] = [CREATE, ACQUIRE, RELEASE]
        .map(|text| Arc::<str>::from(text.replace("polylock.", &format!("{schema}."))));
    Ok(Arc::new(Locks(move |name: &str| {
        let (create, acquire, release) = (Some(create.clone()), acquire.clone(), release.clone());
        let (pool, name) = (pool.clone(), format!("{name}-raw"));
        Ok(RawLock { pool, create, acquire, release, name, owner: String::new() })
    })))
}

const CREATE: &str = "INSERT INTO polylock.locks (name, owner) VALUES ($1, $2::uuid) \
    ON CONFLICT (name) DO UPDATE SET used = current_date";
const ACQUIRE: &str = "UPDATE polylock.locks SET owner = $2::uuid, label = 'host:1234', \
    token = polylock.next_token(token), since = clock_timestamp(), deadline = clock_timestamp() + interval '30 s', \
    evicted = false, used = current_date WHERE name = $1 AND deadline <= clock_timestamp() AND NOT queued RETURNING token";
const RELEASE: &str = "UPDATE polylock.locks SET owner = NULL, label = '', deadline = 'epoch' \
    WHERE name = $1 AND owner = $2::uuid AND deadline > clock_timestamp() AND NOT queued \
    RETURNING set_config('synchronous_commit', 'off', true)";

struct RawLock {
    pool: Arc<Pool<PgConnection>>,
    /// The statement that creates the lock's row, or `None` once the row exists.
    create: Option<Arc<str>>,
    acquire: Arc<str>,
    release: Arc<str>,
    name: String,
    owner: String,
}

impl RawLock {
    /// Sends a statement that must change the row of the lock.
    async fn send(&self, text: Arc<str>) -> Result {
        let mut lent = self.pool.lend().await?;
        let query = sqlx::query(AssertSqlSafe(text)).bind(&self.name).bind(&self.owner);
        let changed = query.execute(&mut lent.connection).await?.rows_affected();
        self.pool.give_back(lent);
        if changed == 1 { Ok(()) } else { Err(Failure::new("the statement has changed no row")) }
    }
}

#[async_trait]
impl Lock for RawLock {
    async fn acquire(&mut self) -> Result {
        self.owner = Owner::random()?.to_hex();
        if let Some(create) = self.create.take() {
            self.send(create).await?;
        }
        self.send(self.acquire.clone()).await
    }

    async fn release(&mut self) -> Result {
        self.send(self.release.clone()).await
    }
}

/// Opens the contender for the server's built-in locks, which have no lease or token and end with their connection.
async fn advisory(target: &Target) -> Result<Arc<dyn Client>> {
    let pool = Pool::new(target, target.budget.session_pool(), |target| Box::pin(dial(target)));
    Ok(Arc::new(Locks(move |name: &str| {
        Ok(AdvisoryLock { pool: pool.clone(), lock: PgAdvisoryLock::new(name), held: None })
    })))
}

struct AdvisoryLock {
    pool: Arc<Pool<PgConnection>>,
    lock: PgAdvisoryLock,
    held: Option<PgAdvisoryLockGuard<Lent<PgConnection>>>,
}

#[async_trait]
impl Lock for AdvisoryLock {
    async fn acquire(&mut self) -> Result {
        self.held = Some(self.lock.acquire(self.pool.lend().await?).await?);
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let held = self.held.take().ok_or_else(|| Failure::new("the lock is not held"))?;
        self.pool.give_back(held.release_now().await?);
        Ok(())
    }
}

async fn polled(target: &Target) -> Result<Arc<dyn Client>> {
    let (schema, lease) = (target.table()?, LEASE.as_secs());
    let create =
        format!("INSERT INTO {schema}.locks (owner, name) VALUES ($1::uuid, $2) ON CONFLICT DO NOTHING");
    let acquire = format!(
        "UPDATE {schema}.locks SET owner = $1::uuid, deadline = clock_timestamp() + interval '{lease} s' \
         WHERE name = $2 AND deadline <= clock_timestamp()"
    );
    let release =
        format!("UPDATE {schema}.locks SET deadline = 'epoch' WHERE owner = $1::uuid AND name = $2");
    let statements = Statements { create: create.into(), acquire: acquire.into(), release: release.into() };
    let pool = Pool::<PgConnection>::new(target, target.budget.pool(), |target| Box::pin(dial(target)));
    Ok(lease_row::client(pool, statements))
}

#[async_trait]
impl Session for PgConnection {
    async fn change(&mut self, statement: Arc<str>, owner: &str, name: &str) -> Result<u64> {
        let query = sqlx::query(AssertSqlSafe(statement)).bind(owner).bind(name);
        Ok(query.execute(self).await?.rows_affected())
    }
}
