use std::time::Duration;

use async_trait::async_trait;
use futures_util::TryStreamExt;
use lock_core::{__private::Logins, Result, backend::Address};
use lock_sql::{Access, Connector as _};
use sqlx::{Connection as _, Executor, MySqlConnection};

use crate::{
    connection::{
        Connection,
        dialect::Mysql,
        error::{Failure, is_disconnect, name_product},
        session_lock::SessionLock,
    },
    sql_text::{on_one_line, with_literals},
};

/// How many statements of `session.sql` must succeed. The statement after them takes the [`SessionLock`], and may fail.
const REQUIRED_STATEMENTS: u32 = 3;

/// Opens connections.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) access: Access<Mysql>,
    server: Address,
    logins: Logins,
}

impl Connector {
    pub(crate) fn new(access: Access<Mysql>, server: Address) -> Self {
        Self { access, server, logins: Logins::default() }
    }

    pub(crate) fn server(&self) -> &Address {
        &self.server
    }

    /// See [`Access::step`].
    pub(crate) async fn step<T, E: Into<Failure>>(
        &self,
        step: impl Future<Output = Result<T, E>> + Send,
    ) -> Result<T, Failure> {
        self.access.step(&self.server, step).await
    }

    async fn log_in(&self) -> Result<Connection> {
        let Self { access, server, .. } = self;
        let mut mysql = access.connect(&access.target(server).await?, |options| options).await?;
        let configured = access.in_time(server, configure(&mut mysql, SessionLock::random()?)).await?;
        match configured.map_err(|error| Failure::from(error).during("the session setup", server)) {
            Ok(lock) => Ok(Connection::new(mysql, lock)),
            Err(error) => Err(name_product(error, &mut mysql, self.timeout()).await),
        }
    }
}

#[async_trait]
impl lock_sql::Connector for Connector {
    type Connection = Connection;

    fn timeout(&self) -> Duration {
        self.access.login().connect_timeout
    }

    /// Opens a connection and configures its session.
    ///
    /// # Errors
    ///
    /// Returns `Denied` if the user, password or certificate is wrong, `InvalidInput` if there is no such database, and
    /// `Unavailable` for any other failure.
    async fn connect(&self) -> Result<Connection> {
        self.logins.attempt(&self.server.to_string(), self.log_in()).await
    }

    async fn test(&self, connection: &mut Connection) -> bool {
        // Send a statement instead of a ping. A proxy may answer a ping itself, and the session behind it would then
        // reach its `wait_timeout`.
        connection.execute("DO 0").await.is_ok()
    }

    async fn is_refused(&self) -> bool {
        self.access.is_refused(self.access.target(&self.server)).await
    }

    fn has_idle_timeout(&self) -> bool {
        true
    }

    async fn close(&self, connection: Connection) {
        // Ignore an error, because the socket is closed even if the graceful shutdown fails.
        let _ = connection.mysql.close().await;
    }
}

/// Configures a session. Returns the session's lock, or `None` if the server refuses user-level locks.
async fn configure(mysql: &mut MySqlConnection, lock: SessionLock) -> sqlx::Result<Option<SessionLock>> {
    let text = with_literals(&on_one_line(include_str!("../statements/session.sql")), &[&lock.quoted()]);
    let (mut answers, mut done) = (mysql.execute_many(sqlx::raw_sql(text)), 0);
    loop {
        match answers.try_next().await {
            Ok(Some(_)) => done += 1,
            Err(error) if done < REQUIRED_STATEMENTS || is_disconnect(&error) => return Err(error),
            Ok(None) | Err(_) => return Ok((done > REQUIRED_STATEMENTS).then_some(lock)),
        }
    }
}
