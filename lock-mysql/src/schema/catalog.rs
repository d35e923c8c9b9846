use sqlx::{MySqlConnection, Row, mysql::MySqlRow};

use crate::{connection::error::Failure, sql_text::on_primary};

/// A table that exists.
#[derive(Debug)]
pub(crate) struct Existing {
    pub(crate) name: String,
    pub(crate) engine: String,
    pub(crate) comment: String,
}

/// Returns the named tables that exist and on which the user has any permission. The names must not need escaping.
pub(crate) async fn existing_tables<const N: usize>(
    connection: &mut MySqlConnection,
    names: [&str; N],
) -> Result<Vec<Existing>, Failure> {
    // Query each name separately. The server then opens no other table, and treats upper and lower case as it does in
    // ordinary statements.
    let find = |name| {
        format!(
            "SELECT '{name}', COALESCE(engine, 'a view'), table_comment FROM information_schema.tables \
             WHERE table_schema = DATABASE() AND table_name = '{name}'"
        )
    };
    let text = names.map(find).join(" UNION ALL ");
    let read = |row: &MySqlRow| {
        let column = |index: usize| row.try_get_unchecked(index);
        Ok(Existing { name: column(0)?, engine: column(1)?, comment: column(2)? })
    };
    on_primary(text).fetch_all(connection).await?.iter().map(read).collect()
}

/// Returns `true` if the server has `read_only` set.
pub(crate) async fn is_read_only(connection: &mut MySqlConnection) -> Result<bool, Failure> {
    let row =
        on_primary("SELECT CONCAT(@@global.read_only) NOT IN ('0', 'OFF')").fetch_one(connection).await?;
    Ok(row.try_get_unchecked::<i64, _>(0)? != 0)
}
