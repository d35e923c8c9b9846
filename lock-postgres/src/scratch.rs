use async_trait::async_trait;
use lock_core::{
    Result,
    backend::{Namespace, Scratch},
};
use sqlx::{Connection, Row, postgres::PgRow};

use crate::{
    PostgresOptions,
    connection::{
        connector::Connector,
        error::{Failure, name_product, unexpected_answer},
    },
    sql_text::{on_one_line, on_primary},
    statements::schema::SCRATCH,
};

/// Chooses a new schema as a temporary [`Scratch`] namespace. The user needs `CREATE` on the database.
///
/// Connecting to the namespace fails with `Unsupported` if a publication would include its tables, because they would
/// stop the replication to every subscriber.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        url.set_option("schema", &format!("{SCRATCH}{id}"));
        PostgresOptions::from_url(url.clone()).map(ScratchSchema)
    })
}

struct ScratchSchema(PostgresOptions);

#[async_trait]
impl Namespace for ScratchSchema {
    fn location(&self) -> String {
        format!("the schema {}", self.0.schema.name())
    }

    async fn remove(&self) -> Result<Option<String>> {
        let schema = self.0.schema.quoted();
        self.run(&format!("SET LOCAL client_min_messages = warning; DROP SCHEMA IF EXISTS {schema} CASCADE"))
            .await?;
        Ok(None)
    }

    async fn free_connections(&self) -> Result<Option<u32>> {
        let mut free = Vec::new();
        for row in self.run(&on_one_line(include_str!("statements/connection_limits.sql"))).await? {
            let number =
                |column: usize| row.try_get_unchecked::<i64, _>(column).map_err(|_| unexpected_answer());
            let (limit, used) = (number(1)?, number(2)?);
            free.extend((limit > 0).then(|| u32::try_from(limit - used).unwrap_or(0)));
        }
        Ok(free.into_iter().min())
    }
}

impl ScratchSchema {
    /// Runs statements on a plain connection, because connecting a whole backend would create the schema.
    async fn run(&self, statements: &str) -> Result<Vec<PgRow>> {
        let connector = Connector::new(&self.0).await?;
        let (mut connection, _) = connector.connect_own().await?;
        let rows = sqlx::raw_sql(on_primary(statements)).fetch_all(&mut connection).await;
        let rows = rows.map_err(|error| Failure::from(error).into_error(connector.server()));
        let rows = name_product(rows, &mut connection, self.0.sql.login.connect_timeout).await;
        let _ = connection.close().await;
        rows
    }
}
