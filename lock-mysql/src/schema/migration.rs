//! Converts the tables of earlier releases to the present format.
//!
//! Each step is one atomic `ALTER TABLE`, which also changes the table's comment. The comment therefore identifies the
//! next step, even after an interruption. No step changes a holder, a lease or a token.

use std::time::Duration;

use lock_core::{Error, ErrorKind, Result};
use lock_sql::Class;
use sqlx::{AssertSqlSafe, Row};

use crate::{
    connection::{connector::Connector, error::Failure, pool::PooledConnection},
    sql_text::{on_one_line, on_primary, with_literals},
    statements::table::{FORMAT, Table},
};

/// A change of one table.
struct Step {
    /// The suffix of the table's name, such as `_queue`. It is empty for the table of locks.
    suffix: &'static str,
    /// The comment of the table before and after the step.
    from: &'static str,
    to: &'static str,
    /// The columns with which the table must begin. They identify a table whose comment does not prove that polylock
    /// created it.
    columns: &'static str,
    /// The clauses of the `ALTER TABLE`. They must fail if they are repeated, or a slow client could restore an older
    /// comment.
    change: &'static str,
}

/// All steps, oldest first. The last step for each table sets its comment to [`FORMAT`].
const STEPS: &[Step] = &[
    // Format 1 does not record when a lock was last used. A date in the far future protects existing rows from the
    // cleanup until their next use.
    Step {
        suffix: "",
        from: "",
        to: "polylock, between formats 1 and 2",
        columns: "name,owner,label,fence,deadline,waiting,version",
        change: "ADD used DATE NOT NULL DEFAULT '9999-12-31', \
                 ADD nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, ADD called BIGINT UNSIGNED NULL",
    },
    Step {
        suffix: "",
        from: "polylock, between formats 1 and 2",
        to: "polylock, format 2",
        columns: "",
        change: "ALTER used SET DEFAULT '1970-01-01', ADD KEY unused (used), ADD KEY calls (nonce, called)",
    },
    Step {
        suffix: "_queue",
        from: "",
        to: "polylock, format 2",
        columns: "name,owner,label,ticket,deadline,nonce",
        change: "ADD KEY due (name, deadline)",
    },
];

/// How often a failed step is retried, for example because another session has locked the table.
const RETRIES: u32 = 3;

/// How often the format of the tables is read before it counts as unknown.
const FORMAT_READS: u32 = 10;

/// Converts the tables of locks and of queues. Changes nothing unless both have a format that polylock knows.
///
/// # Errors
///
/// Returns `Denied`, with the statements to run, if this user may not change the tables.
pub(crate) async fn migrate(
    connection: &mut PooledConnection,
    connector: &Connector,
    table: &Table,
) -> Result<()> {
    let error = |failure: Failure| failure.into_error(connector.server());
    let mut steps = connector.step(pending_steps(connection, table)).await.map_err(error)?;
    let mut retries_left = RETRIES;
    while let Some(step) = steps.first() {
        // Keep the step's own error apart from a timeout, which is final because it leaves the connection unusable.
        let outcome = connector.step(async { Result::<_>::Ok(run(connection, table, step).await) }).await;
        let outcome = outcome.map_err(error)?;
        let before = steps.len();
        steps = connector.step(pending_steps(connection, table)).await.map_err(error)?;
        match outcome {
            // Fewer steps remain, so this client or another client has completed the step.
            _ if steps.len() < before => {}
            Err(failure) if retries_left == 0 || failure.class() == Class::MissingRight => {
                return Err(with_remedy(&error(failure), table, &steps));
            }
            Ok(()) if retries_left == 0 => break,
            _ => retries_left -= 1,
        }
    }
    Ok(())
}

impl Step {
    fn statement(&self, table: &Table) -> String {
        format!("ALTER TABLE `{}{}` {}, COMMENT='{}';", table.locks(), self.suffix, self.change, self.to)
    }
}

/// Returns the remaining steps. The list is empty if either table has an unknown format.
async fn pending_steps(
    connection: &mut PooledConnection,
    table: &Table,
) -> Result<Vec<&'static Step>, Failure> {
    // Retry, because `information_schema` briefly omits a table or its columns while another client alters the table.
    for _ in 0..FORMAT_READS {
        if let Some(steps) = read_pending_steps(connection, table).await? {
            return Ok(steps);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(Vec::new())
}

/// Reads the formats of both tables once, and returns the remaining steps, or `None` if a format is unknown.
async fn read_pending_steps(
    connection: &mut PooledConnection,
    table: &Table,
) -> Result<Option<Vec<&'static Step>>, Failure> {
    let mut pending = Vec::new();
    for suffix in ["", "_queue"] {
        let name = format!("'{}{suffix}'", table.locks());
        let text = on_one_line(include_str!("../statements/describe_table.sql"));
        let query = on_primary(with_literals(&text, &[&name, &name]).0);
        let Some(row) = query.fetch_optional(&mut **connection).await? else { return Ok(None) };
        let (comment, columns): (String, String) = (row.try_get_unchecked(0)?, row.try_get_unchecked(1)?);
        let is_other = |step: &&Step| step.from != comment || !columns.starts_with(step.columns);
        let before = pending.len();
        pending.extend(STEPS.iter().filter(|step| step.suffix == suffix).skip_while(is_other));
        if pending.len() == before && comment != FORMAT {
            return Ok(None);
        }
    }
    Ok(Some(pending))
}

/// Creates the tables that later formats have added, and then runs the step.
///
/// While `ALTER TABLE` waits for an open transaction, all renewals wait behind it. The session's `lock_wait_timeout`
/// limits the wait to a second.
async fn run(connection: &mut PooledConnection, table: &Table, step: &Step) -> Result<(), Failure> {
    let text = format!("{} {}", table.create_fences(), step.statement(table));
    sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut **connection).await?;
    Ok(())
}

fn with_remedy(error: &Error, table: &Table, steps: &[&Step]) -> Error {
    let who = if error.kind() == ErrorKind::Denied { "as another user" } else { "yourself" };
    let statements: Vec<_> = steps.iter().map(|step| step.statement(table)).collect();
    let text = format!(
        "could not convert the tables of an earlier release: {error}; to convert them {who}, run the SQL from \
         `polylock schema`, and then: {}",
        statements.join(" ")
    );
    Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_each_table_lead_to_the_present_format() {
        for suffix in ["", "_queue"] {
            let last = STEPS.iter().filter(|step| step.suffix == suffix).fold("", |comment, step| {
                assert_eq!(step.from, comment);
                step.to
            });
            assert_eq!(last, FORMAT);
        }
    }
}
