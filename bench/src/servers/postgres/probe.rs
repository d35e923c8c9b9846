//! Connects to PostgreSQL, and describes the server for the report.

use async_trait::async_trait;
use polylock::backend::postgres::PostgresOptions;
use sqlx::{AssertSqlSafe, Connection, PgConnection, Row};

use crate::{failure::Result, probe::Probe, results, target::Target};

pub(crate) struct Postgres {
    connection: PgConnection,
    target: Target,
}

/// Connects with the same login and TLS settings as polylock's backend.
pub(crate) async fn dial(target: &Target) -> Result<PgConnection> {
    Ok(PgConnection::connect_with(&options(target)?.driver_options().await?).await?)
}

fn options(target: &Target) -> Result<PostgresOptions> {
    Ok(PostgresOptions::from_url(target.backend_url()?)?)
}

/// Creates the schema of this run's namespace.
pub(crate) async fn migrate(target: &Target) -> Result {
    let migration = options(target)?.migration();
    let mut connection = dial(target).await?;
    sqlx::raw_sql(AssertSqlSafe(migration)).execute(&mut connection).await?;
    Ok(connection.close().await?)
}

impl Postgres {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        Ok(Self { connection: dial(target).await?, target: target.clone() })
    }

    /// Runs a query that returns a single value.
    async fn ask(&mut self, question: &'static str) -> Result<String> {
        let row = sqlx::raw_sql(question).fetch_one(&mut self.connection).await?;
        Ok(row.try_get_unchecked(0)?)
    }
}

// Commands are not counted: PostgreSQL reports a session's transactions only after it has been idle for ten
// seconds, which is too late for a measurement.
#[async_trait]
impl Probe for Postgres {
    async fn describe(&mut self) -> Result<results::Server> {
        let (commit, fsync) = (self.ask("SHOW synchronous_commit").await?, self.ask("SHOW fsync").await?);
        let standbys = self.ask("SELECT count(*)::text FROM pg_stat_replication").await?;
        Ok(results::Server {
            backend: "postgres".into(),
            url: self.target.shown(),
            version: self.ask("SHOW server_version").await?,
            durability: format!("synchronous_commit={commit}, fsync={fsync}"),
            topology: if standbys == "0" { "one server".into() } else { format!("{standbys} standbys") },
        })
    }
}
