use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::sql_text::{NO_LOAD_BALANCE, on_one_line, text};

/// The settings that decide what a request may do and when it is durable, and the expressions that read them.
const SETTINGS: [(&str, &str); 4] = [
    ("role", "current_user::text"),
    ("synchronous_commit", "current_setting('synchronous_commit')"),
    ("statement_timeout", "current_setting('statement_timeout')"),
    ("client_min_messages", "current_setting('client_min_messages')"),
];

/// The values of [`SETTINGS`] in the application's pool, which the application may have set in `after_connect`.
///
/// All connections of a backend have the same values, so that a lock that can be acquired can also be renewed, and
/// the guarantees hold for each request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session(Vec<String>);

impl Session {
    /// Returns the settings of a connection, and whether it is inside a transaction.
    ///
    /// The driver's own tracking misses a transaction whose `begin` was cancelled, so this asks the server. `now()`
    /// equals `statement_timestamp()` only in the first statement of a transaction.
    pub(crate) async fn read(connection: &mut PgConnection) -> sqlx::Result<(Self, bool)> {
        let values = SETTINGS.map(|(_, value)| value).join(", ");
        let query = format!("{NO_LOAD_BALANCE} SELECT {values}, now() <> statement_timestamp()");
        let row = sqlx::raw_sql(AssertSqlSafe(query)).fetch_one(connection).await?;
        let values = (0..SETTINGS.len()).map(|column| row.try_get_unchecked(column));
        Ok((Self(values.collect::<sqlx::Result<_>>()?), row.try_get_unchecked(SETTINGS.len())?))
    }

    /// Returns the statements that apply these settings to a connection. They change only the values that differ,
    /// because a pooler passes the session on to other clients.
    pub(crate) fn statements(&self) -> String {
        let set = |((name, present), value): (&(&str, &str), &String)| {
            let value = text(value);
            format!("SELECT set_config('{name}', {value}, false) WHERE {present} <> {value};")
        };
        SETTINGS.iter().zip(&self.0).map(set).collect()
    }
}

/// Returns the statement that makes the server detect a dead client. It has an effect only if `condition` is true.
pub(crate) fn keepalive(condition: &str) -> String {
    format!("{} AND {condition};", on_one_line(include_str!("../statements/keepalive.sql")))
}
