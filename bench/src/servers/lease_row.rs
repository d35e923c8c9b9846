//! A row with a lease, which waiters poll. It stands in for libraries such as Spring's `JdbcLockRegistry`.
//!
//! A waiter pauses as long as in Spring, but sends fewer statements: one `UPDATE` to acquire and one to release,
//! whereas Spring inserts and deletes the row in transactions. Every waiter polls, whereas Spring lets only one thread
//! of each process poll.
//!
//! The rows are in polylock's scratch table, so they are removed with it. That table exists, because polylock always has
//! the first turn.

use std::{mem, sync::Arc, time::Duration};

use async_trait::async_trait;
use polylock::backend::Owner;
use tokio::time::sleep;

use super::pool::Pool;
use crate::{
    contender::{Client, Lock, driver::Locks},
    failure::{Failure, Result},
};

/// The default of Spring's `idleBetweenTries`.
const PAUSE: Duration = Duration::from_millis(100);

/// The SQL statements for a lease row. Each has two parameters: the owner in hexadecimal, and then the lock's name.
#[derive(Clone)]
pub(super) struct Statements {
    /// Inserts the row of a free lock, unless the lock has a row.
    pub(super) create: Arc<str>,
    pub(super) acquire: Arc<str>,
    pub(super) release: Arc<str>,
}

/// A connection that can run [`Statements`].
#[async_trait]
pub(super) trait Session: Send + 'static {
    /// Runs a statement, and returns the number of rows that it changed.
    async fn change(&mut self, statement: Arc<str>, owner: &str, name: &str) -> Result<u64>;
}

pub(super) fn client<C: Session>(pool: Arc<Pool<C>>, statements: Statements) -> Arc<dyn Client> {
    Arc::new(Locks(move |name: &str| -> Result<LeaseRow<C>> {
        Ok(LeaseRow {
            pool: pool.clone(),
            statements: statements.clone(),
            name: format!("{name}-row"),
            owner: Owner::random()?.to_hex(),
            has_row: false,
            // Randomize the first pause. The waiters start together, and if they also polled together, few would find
            // the lock free.
            next_pause: PAUSE.mul_f64(fastrand::f64()),
        })
    }))
}

struct LeaseRow<C> {
    pool: Arc<Pool<C>>,
    statements: Statements,
    name: String,
    owner: String,
    has_row: bool,
    next_pause: Duration,
}

impl<C: Session> LeaseRow<C> {
    /// Runs a statement, and returns `true` if it changed the row.
    async fn send(&self, statement: &Arc<str>) -> Result<bool> {
        let mut lent = self.pool.lend().await?;
        let changed = lent.connection.change(statement.clone(), &self.owner, &self.name).await?;
        self.pool.give_back(lent);
        Ok(changed == 1)
    }
}

#[async_trait]
impl<C: Session> Lock for LeaseRow<C> {
    async fn acquire(&mut self) -> Result {
        if !self.has_row {
            self.send(&self.statements.create).await?;
            self.has_row = true;
        }
        while !self.send(&self.statements.acquire).await? {
            sleep(mem::replace(&mut self.next_pause, PAUSE)).await;
        }
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let was_held = self.send(&self.statements.release).await?;
        if was_held { Ok(()) } else { Err(Failure::new("the lease row was not held at its release")) }
    }
}
