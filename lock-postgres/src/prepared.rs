//! Prepared statements for locks that nobody else wants. They cost the server a third less than the procedures.
//!
//! They need a session of their own, so they are used only if no pooler is in front of the server, and never on the
//! connections of an application.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use lock_core::backend::{Claim, Hints, Mutex};
use lock_sql::{Class, is_shared, lease_in_microseconds};
use sqlx::{
    AssertSqlSafe, Postgres,
    postgres::{PgArguments, types::PgInterval},
};

use crate::{
    error::{Failure, code},
    pool::PooledConnection,
    statements::Statements,
};

/// Preparing costs a connection up to six round trips. A process that takes a few locks and ends never does it.
const AFTER_REQUESTS: u64 = 32;

/// How many uncontended locks are remembered.
const MAX_NAMES: usize = 10_000;

const SESSION: &str = include_str!("statements/prepared/session.sql");

pub(crate) type Query = sqlx::query::Query<'static, Postgres, PgArguments>;

/// The statements, and what decides whether to use them.
#[derive(Debug)]
pub(crate) struct Prepared {
    is_on: AtomicBool,
    /// The locks that this process got at once when it last asked. For others, a statement would cost a round trip
    /// before the procedure.
    uncontended: Hints<()>,
    texts: Mutex<Texts>,
}

/// The SQL of the statements, which contains the name of the primary key.
#[derive(Debug)]
struct Texts {
    acquire: Arc<str>,
    acquire_new: Arc<str>,
    release: Arc<str>,
    acquire_batch: Arc<str>,
    release_batch: Arc<str>,
}

impl Texts {
    fn new(statements: &Statements) -> Self {
        // The subquery converts the owners once, and not for each row.
        let (names, owners) = ("$1", "(SELECT $2::uuid[])::uuid[]");
        Self {
            acquire: statements.prepared(include_str!("statements/prepared/acquire.sql")),
            acquire_new: statements.prepared(include_str!("statements/prepared/acquire_new.sql")),
            release: statements.prepared(include_str!("statements/prepared/release.sql")),
            acquire_batch: statements.acquire_many(names, owners, "$3", "$4").into(),
            release_batch: statements.release_many(names, owners).into(),
        }
    }
}

impl Prepared {
    pub(crate) fn new(statements: &Statements, is_on: bool) -> Self {
        Self {
            is_on: is_on.into(),
            uncontended: Hints::new(MAX_NAMES),
            texts: Mutex::new(Texts::new(statements)),
        }
    }

    /// Rebuilds the SQL after [`Statements::update_keys`].
    pub(crate) fn update_keys(&self, statements: &Statements) {
        *self.texts.lock() = Texts::new(statements);
    }

    /// Counts a request that could be a prepared statement, and returns whether it is to be one.
    ///
    /// # Errors
    ///
    /// The session could not be set up. The request was not sent.
    pub(crate) async fn should_use(&self, connection: &mut PooledConnection) -> Result<bool, Failure> {
        let Some(requests) = connection.inner().count_request().filter(|_| self.is_on.load(Relaxed)) else {
            return Ok(false);
        };
        if requests == AFTER_REQUESTS {
            Box::pin(sqlx::raw_sql(SESSION).execute(&mut **connection)).await?;
            lock_sql::round_trip_done();
        }
        Ok(requests >= AFTER_REQUESTS)
    }

    /// The same for a request about one claim.
    pub(crate) async fn should_use_for(
        &self,
        connection: &mut PooledConnection,
        claim: &Claim,
    ) -> Result<bool, Failure> {
        Ok(!is_shared(claim) && self.uncontended.contains(&claim.name) && self.should_use(connection).await?)
    }

    /// Notes whether a claim had its lock to itself.
    pub(crate) fn set_uncontended(&self, claim: &Claim, is_uncontended: bool) {
        if is_uncontended && !is_shared(claim) && self.is_on.load(Relaxed) {
            self.uncontended.add(&claim.name, ());
        } else {
            self.uncontended.remove(&claim.name);
        }
    }

    /// Turns a failure into `None` if the procedure may still succeed. Then no statement is prepared any more.
    pub(crate) fn unless_refused<T>(&self, answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
        let Err(failure @ Failure::Sql(error, _)) = &answer else { return answer.map(Some) };
        // Procedures may have more rights than their caller. A statement is unknown, or known already, if a pooler has
        // taken the place of the server.
        if failure.class() == Class::MissingRight || matches!(code(error).as_deref(), Some("26000" | "42P05"))
        {
            self.is_on.store(false, Relaxed);
            return Ok(None);
        }
        answer.map(Some)
    }

    /// Returns the token, or no row if the procedure has to decide.
    pub(crate) fn acquire(&self, claim: &Claim) -> Query {
        with_claim(&self.texts.lock().acquire, claim).bind(&*claim.label).bind(lease(claim))
    }

    /// Does what [`acquire`](Self::acquire) does, for a lock that has no row.
    pub(crate) fn acquire_new(&self, claim: &Claim) -> Query {
        with_claim(&self.texts.lock().acquire_new, claim).bind(&*claim.label).bind(lease(claim))
    }

    /// Returns a row, or none if the procedure has to decide.
    pub(crate) fn release(&self, claim: &Claim) -> Query {
        with_claim(&self.texts.lock().release, claim)
    }

    /// Does what [`Statements::acquire_batch`] does.
    pub(crate) fn acquire_batch(&self, claims: &[Claim]) -> Query {
        with_claims(&self.texts.lock().acquire_batch, claims).bind(&*claims[0].label).bind(lease(&claims[0]))
    }

    /// Does what [`Statements::release_batch`] does.
    pub(crate) fn release_batch(&self, claims: &[Claim]) -> Query {
        with_claims(&self.texts.lock().release_batch, claims)
    }
}

fn query(text: &Arc<str>) -> Query {
    sqlx::query(AssertSqlSafe(text.clone()))
}

fn with_claim(text: &Arc<str>, claim: &Claim) -> Query {
    query(text).bind(claim.name.as_str()).bind(claim.owner.to_hex())
}

fn with_claims(text: &Arc<str>, claims: &[Claim]) -> Query {
    let names: Vec<_> = claims.iter().map(|claim| claim.name.as_str()).collect();
    query(text).bind(names).bind(claims.iter().map(|claim| claim.owner.to_hex()).collect::<Vec<_>>())
}

fn lease(claim: &Claim) -> PgInterval {
    let microseconds = i64::try_from(lease_in_microseconds(claim.lease)).unwrap_or(i64::MAX);
    PgInterval { months: 0, days: 0, microseconds }
}
