pub(crate) mod check;

use std::collections::BTreeSet;

use lock_core::{
    Result,
    backend::{Finding, ServerInfo},
    guarantees::Wakeup,
};
use lock_sql::{__private::RECENT_ROWS, CHECK_PAUSES, clock_behind_tokens, few_connections};
use sqlx::{Connection, PgConnection, Row};
use tokio::time::sleep;

use crate::{
    connection::connector::Connector,
    schema::publications::{Publication, unless_denied},
    sql_text::{on_one_line, on_primary, text, with_literals},
    statements::{Statements, catalog::Catalog, keys::Key, schema::Schema},
};

/// Inspects the server for `polylock check`, using a separate connection.
pub(crate) async fn read(
    connector: &Connector,
    statements: &Statements,
    wakeup: Wakeup,
) -> Result<ServerInfo> {
    let (mut connection, target) = connector.connect_own().await?;
    let (version, findings) =
        connector.step("checking the server", findings(&mut connection, statements)).await?;
    let _ = connection.close().await;
    let tls = connector.login.access.protection(&target).await;
    let mut info = ServerInfo::new(Some(format!("PostgreSQL {version}")), tls);
    info.findings = findings;
    if wakeup != Wakeup::Push {
        info.findings.push(Finding::risk(
            "a pooler is in front of the server and loses notifications, so waiting processes poll",
            "add `listen=HOST:PORT` of the server itself to the URL. Each waiting process then uses one direct connection",
        ));
    }
    Ok(info)
}

async fn findings(
    connection: &mut PgConnection,
    statements: &Statements,
) -> sqlx::Result<(String, Vec<Finding>)> {
    let schema = statements.schema();
    let version = sqlx::raw_sql(on_primary("SELECT split_part(current_setting('server_version'), ' ', 1)"));
    let version = version.fetch_one(&mut *connection).await?.try_get_unchecked(0)?;
    let files =
        [include_str!("../statements/findings.sql"), include_str!("../statements/risky_settings.sql")];
    let query = with_literals(&files.map(on_one_line).join("; "), &[&text(schema.name())]);
    let rows = sqlx::raw_sql(on_primary(&query.0)).fetch_all(&mut *connection).await?;
    let findings = rows.iter().map(|row| {
        let (problem, remedy): (&str, &str) = (row.try_get_unchecked(1)?, row.try_get_unchecked(2)?);
        Ok(if row.try_get_unchecked(0)? {
            Finding::error(problem, remedy)
        } else {
            Finding::risk(problem, remedy)
        })
    });
    let mut findings = findings.collect::<sqlx::Result<Vec<_>>>()?;
    findings.extend(schema_damage(&Catalog::read(connection, schema).await?, schema));
    let publication = unless_denied(Publication::find(connection, schema).await)?;
    findings.extend(publication.as_ref().map(Publication::finding));
    let limits = on_primary(&on_one_line(include_str!("../statements/connection_limits.sql")));
    for row in sqlx::raw_sql(limits).fetch_all(&mut *connection).await? {
        findings.extend(few_connections(
            row.try_get_unchecked(0)?,
            row.try_get_unchecked(1)?,
            row.try_get_unchecked(2)?,
        ));
    }
    let open = open_transactions(connection, schema).await?;
    // Skip these queries if a transaction is open, because it may have locked the whole table and would block them.
    if open.is_empty() {
        findings.extend(tokens_ahead(connection, schema).await?.and_then(clock_behind_tokens));
        findings.extend(many_rows(connection, statements).await?);
    }
    findings.extend(open);
    Ok((version, findings))
}

/// Reports the keys, tables and routines that the schema lacks.
fn schema_damage(catalog: &Catalog, schema: &Schema) -> Vec<Finding> {
    let mut findings: Vec<_> = catalog.missing_keys(Key::ALL).map(|key| key.finding(schema)).collect();
    let missing = catalog.missing_objects().join(", ");
    if !missing.is_empty() {
        findings.push(Finding::risk(
            format!("these objects of the schema {} are missing or differ from polylock's: {missing}", schema.quoted()),
            "if no restore is running, compare them with the SQL that `polylock schema` prints, and add what is missing",
        ));
    }
    findings
}

/// Returns how many microseconds the largest recent token is ahead of the server's clock, or `None` if the table is
/// empty or the user may not read it.
async fn tokens_ahead(connection: &mut PgConnection, schema: &Schema) -> sqlx::Result<Option<i64>> {
    let query = format!(
        "SELECT max(token) - (extract(epoch FROM clock_timestamp()) * 1000000)::bigint \
         FROM (SELECT token FROM {}.locks ORDER BY used DESC LIMIT {RECENT_ROWS}) AS recent",
        schema.quoted()
    );
    match sqlx::raw_sql(on_primary(&query)).fetch_one(connection).await {
        Err(sqlx::Error::Database(_)) => Ok(None),
        row => row?.try_get_unchecked(0),
    }
}

/// Warns if the table of locks is very large. This uses the server's statistics, because counting millions of rows
/// would take too long.
async fn many_rows(connection: &mut PgConnection, statements: &Statements) -> sqlx::Result<Option<Finding>> {
    let query = format!(
        "SELECT reltuples::bigint, pg_total_relation_size(oid) FROM pg_class WHERE oid = {}::regclass",
        text(&format!("{}.locks", statements.schema().quoted()))
    );
    let row = match sqlx::raw_sql(on_primary(&query)).fetch_one(connection).await {
        Err(sqlx::Error::Database(_)) => return Ok(None),
        row => row?,
    };
    Ok(statements.keep_unused.finding(row.try_get_unchecked(0)?, row.try_get_unchecked(1)?))
}

/// Reports the transactions that keep polylock's rows locked for longer than a request would.
async fn open_transactions(connection: &mut PgConnection, schema: &Schema) -> sqlx::Result<Vec<Finding>> {
    let mut open = writers(connection, schema).await?;
    for pause in CHECK_PAUSES {
        if !open.is_empty() {
            sleep(pause).await;
            open = &open & &writers(connection, schema).await?;
        }
    }
    let finding = |(_, process): (String, Option<i32>)| {
        let (who, remedy) = match process {
            // The remedy ends only an idle session. An active session may be a restore, or a commit that waits for the
            // standby.
            Some(id) => (
                format!("the transaction of process {id}"),
                format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = {id} \
                     AND state = 'idle in transaction' AND application_name <> 'pg_restore';"
                ),
            ),
            None => (
                "a prepared transaction".into(),
                "find it in pg_prepared_xacts, and let its transaction manager finish it".into(),
            ),
        };
        let problem = format!(
            "{who} keeps rows of polylock locked, so their locks cannot be used. End it only if it is idle, \
             because that rolls back all its work"
        );
        Finding::risk(problem, remedy)
    };
    Ok(open.into_iter().map(finding).collect())
}

async fn writers(
    connection: &mut PgConnection,
    schema: &Schema,
) -> sqlx::Result<BTreeSet<(String, Option<i32>)>> {
    let query =
        with_literals(&on_one_line(include_str!("../statements/writers.sql")), &[&text(schema.name())]);
    let rows = sqlx::raw_sql(on_primary(&query.0)).fetch_all(connection).await?;
    rows.iter().map(|row| Ok((row.try_get_unchecked(0)?, row.try_get_unchecked(1)?))).collect()
}
