use std::sync::Arc;

use lock_core::{Result, backend::Owner};
use lock_sql::runtime_shut_down;
use sqlx::{PgConnection, Row};

use super::{
    pool::{Pool, PooledConnection},
    session::keepalive,
};
use crate::{
    connection::Connection,
    sql_text::{on_primary, text},
};

/// Detects whether a pooler is in front of the server. The clients of a pooler share sessions, so they lose
/// notifications.
///
/// The probe logs in with a unique `application_name` and sends nothing. A direct connection immediately appears in
/// `pg_stat_activity` under that name, whereas a pooler assigns a session only when it receives a statement.
#[derive(Debug)]
pub(crate) struct Probe {
    connection: PgConnection,
    name: String,
}

impl Probe {
    /// Opens the probe's connection on the runtime of the background pool.
    pub(crate) async fn open(background: &Arc<Pool>) -> Result<Self> {
        let (pool, name) = (background.clone(), format!("polylock_{}", Owner::random()?.to_hex()));
        let opened = background.runtime().spawn(async move {
            let (connection, _) = pool.connector().login.connect(pool.connector().server(), &name).await?;
            Ok(Self { connection, name })
        });
        opened.await.map_err(runtime_shut_down)?
    }

    /// Uses `other` to check whether the probe has a session on the server. If so, the same request turns on the
    /// keepalive of `other`, unless that connection is borrowed from the application.
    pub(crate) async fn is_direct(&self, other: &mut PooledConnection) -> sqlx::Result<bool> {
        // PgBouncer also gives the probe's name to the session in which it looks up the password, so only a session
        // that has run no query counts.
        let has_session = format!(
            "EXISTS (SELECT FROM pg_stat_activity WHERE application_name = '{}' AND usename = session_user \
             AND query IN ('', '<insufficient privilege>'))",
            self.name
        );
        let mut statements = format!("SELECT {has_session};");
        if matches!(other.inner(), Connection::Own(..)) {
            statements += &keepalive(&has_session);
        }
        let rows = sqlx::raw_sql(on_primary(&statements)).fetch_all(&mut **other).await?;
        rows.first().ok_or(sqlx::Error::RowNotFound)?.try_get_unchecked(0)
    }

    /// Hands the probe's connection to the pool for renewals.
    pub(crate) async fn end(mut self, background: &Pool) -> Result<()> {
        let connector = background.connector();
        // If a pooler has not passed on the probe's name, it does not manage that setting, so leave the session alone.
        let rename = format!(
            "SELECT set_config('application_name', {}, false) WHERE starts_with(current_setting('application_name'), '{}')",
            text(&connector.application),
            self.name
        );
        connector.configure(&mut self.connection, &rename).await?;
        background.put_back(Connection::own(self.connection));
        Ok(())
    }
}
