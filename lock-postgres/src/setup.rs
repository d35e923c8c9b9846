use std::sync::Arc;

use lock_core::{Error, ErrorKind, Result, backend::Address, guarantees::Guarantees};
use sqlx::{AssertSqlSafe, Row};

use crate::{
    error::Failure,
    guarantees,
    pool::{Pool, PooledConnection},
    schema::{FORMAT, Schema},
    statements::Statements,
    unused_rows,
};

/// The advisory lock that a client has while it creates the schema, so that no other does the same.
const CREATION: i64 = i64::from_be_bytes(*b"polylock");

/// Creates the schema if it does not exist, and finds out what the server guarantees.
///
/// # Errors
///
/// `Denied`, with the statements to run, if this user may not create the schema. `ForeignData` if polylock has
/// not created it.
pub(crate) async fn set_up(pool: &Arc<Pool>, statements: &Statements, listens: bool) -> Result<Guarantees> {
    let server = pool.connector().server();
    let error = |failure: Failure| failure.into_error(server);
    let mut connection = pool.checkout().await?;
    let schema = statements.schema();
    let found = find(&mut connection, schema).await.map_err(error)?;
    match found.format {
        Some(format) => check_format(schema, &format)?,
        None => create(&mut connection, server, schema).await?,
    }
    let guarantees = guarantees::read(pool, &mut connection, listens).await.map_err(error)?;
    unused_rows::delete_unused(connection, statements).await;
    Ok(guarantees)
}

/// Creates the schema and everything in it, as far as it does not exist.
///
/// # Errors
///
/// `Denied` if this user may not create them.
pub(crate) async fn create(
    connection: &mut PooledConnection,
    server: &Address,
    schema: &Schema,
) -> Result<()> {
    try_create(connection, schema).await.map_err(|failure| {
        let error = failure.into_error(server);
        let text = format!(
            "{error}; to create the schema as another user, run the SQL from `polylock schema` or \
             `PostgresOptions::migration`"
        );
        Error::new(error.kind(), text)
    })
}

async fn try_create(connection: &mut PooledConnection, schema: &Schema) -> Result<(), Failure> {
    // The end of the transaction also ends the advisory lock.
    let begin = format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL client_min_messages = warning; \
         SELECT pg_advisory_xact_lock({CREATION})"
    );
    sqlx::raw_sql(AssertSqlSafe(begin)).execute(&mut **connection).await?;
    let statements = match find(connection, schema).await? {
        // Another client was faster, and may use the tables by now.
        Found { format: Some(_), .. } => String::new(),
        // Somebody has created an empty schema for a user who may not do that.
        Found { schema: true, .. } => schema.contents(),
        Found { .. } => schema.migration(),
    };
    sqlx::raw_sql(AssertSqlSafe(statements + "COMMIT")).execute(&mut **connection).await?;
    Ok(())
}

/// What exists of a schema.
struct Found {
    schema: bool,
    /// The comment of the table of locks. `None` if there is no such table.
    format: Option<String>,
}

/// Reads the catalog's tables. Functions like `to_regclass` may answer from a cache that another client's changes
/// have not reached.
async fn find(connection: &mut PooledConnection, schema: &Schema) -> Result<Found, Failure> {
    let schema = schema.name();
    let text = format!(
        "SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{schema}'), \
         (SELECT coalesce(obj_description(pg_class.oid, 'pg_class'), '') \
         FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace \
         WHERE nspname = '{schema}' AND relname = 'locks')"
    );
    let row = sqlx::raw_sql(AssertSqlSafe(text)).fetch_one(&mut **connection).await?;
    Ok(Found { schema: row.try_get_unchecked(0)?, format: row.try_get_unchecked(1)? })
}

fn check_format(schema: &Schema, format: &str) -> Result<()> {
    if format == FORMAT {
        return Ok(());
    }
    let schema = schema.quoted();
    let text = format!(
        "{schema}.locks was not created by this version of polylock: its comment is {format:?}, not {FORMAT:?}; \
         drop the schema while nobody uses it, or set another one with `schema`"
    );
    Err(Error::new(ErrorKind::ForeignData, text))
}
