//! Finds out how logical replication treats polylock's tables.
//!
//! Logical replication copies rows, but creates no tables. A subscriber that receives a row of a table that it lacks
//! stops applying all changes, including those of the application.

use lock_core::{Error, ErrorKind, backend::Finding};
use sqlx::{PgConnection, Row};

use crate::{
    connection::error::code,
    sql_text::{list, on_primary, text},
    statements::{keys::Key, schema::Schema},
};

/// A publication that includes polylock's tables, or will include them once they exist.
#[derive(Debug)]
pub(crate) struct Publication<'a> {
    name: String,
    schema: &'a Schema,
}

impl<'a> Publication<'a> {
    /// Returns the first publication that covers the schema's tables. By default, every user may read these catalogs.
    pub(crate) async fn find(
        connection: &mut PgConnection,
        schema: &'a Schema,
    ) -> sqlx::Result<Option<Self>> {
        let mut query = format!(
            "SELECT pubname::text FROM pg_publication WHERE puballtables \
             OR oid IN (SELECT prpubid FROM pg_publication_rel WHERE prrelid IN ({}))",
            tables(schema)
        );
        if connection.server_version_num().is_some_and(|number| number >= 150_000) {
            query += &format!(
                " OR oid IN (SELECT pnpubid FROM pg_publication_namespace WHERE pnnspid = ({}))",
                namespace(schema)
            );
        }
        Ok(first_name(connection, &query).await?.map(|name| Self { name, schema }))
    }

    /// Returns the error with which a client refuses to create published tables.
    pub(crate) fn refusal(&self) -> Error {
        let remedy = if self.schema.is_scratch() {
            "Use another database on the same server, because a publication covers only its own database"
        } else {
            "Keep the locks in another database, or run the SQL from `polylock schema` first on every subscriber and \
             then on this database"
        };
        Error::new(
            ErrorKind::Unsupported,
            format!("no tables were created, because {}. {remedy}", self.problem()),
        )
    }

    pub(crate) fn finding(&self) -> Finding {
        Finding::risk(
            self.problem(),
            "run the SQL from `polylock schema` on every subscriber that lacks the tables, and exclude them from \
             change data capture",
        )
    }

    fn problem(&self) -> String {
        format!(
            "the publication {:?} covers the tables in the schema {}, and all replication stops on a subscriber that \
             lacks them",
            self.name,
            self.schema.quoted()
        )
    }
}

/// Returns the name of an enabled subscription that writes another database's rows into polylock's tables.
pub(crate) async fn subscription(
    connection: &mut PgConnection,
    schema: &Schema,
) -> sqlx::Result<Option<String>> {
    let query = format!(
        "SELECT subname::text FROM pg_subscription WHERE subenabled \
         AND oid IN (SELECT srsubid FROM pg_subscription_rel WHERE srrelid IN ({}))",
        tables(schema)
    );
    unless_denied(first_name(connection, &query).await)
}

/// Converts a permission error to `None`. An administrator can hide the catalogs, which must not fail the check of an
/// existing schema.
pub(crate) fn unless_denied<T>(found: sqlx::Result<Option<T>>) -> sqlx::Result<Option<T>> {
    found.or_else(|error| if code(&error).as_deref() == Some("42501") { Ok(None) } else { Err(error) })
}

async fn first_name(connection: &mut PgConnection, query: &str) -> sqlx::Result<Option<String>> {
    let rows =
        sqlx::raw_sql(on_primary(&format!("{query} ORDER BY 1 LIMIT 1"))).fetch_all(connection).await?;
    rows.first().map(|row| row.try_get_unchecked(0)).transpose()
}

fn namespace(schema: &Schema) -> String {
    format!("SELECT oid FROM pg_namespace WHERE nspname = {}", text(schema.name()))
}

/// Returns a subquery for the OIDs of polylock's tables. It excludes any application tables in the same schema.
fn tables(schema: &Schema) -> String {
    let names = list(Key::ALL.iter().map(|key| text(key.table)));
    format!("SELECT oid FROM pg_class WHERE relnamespace = ({}) AND relname IN ({names})", namespace(schema))
}
