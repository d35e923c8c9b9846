use std::collections::BTreeMap;

use sqlx::{MySqlConnection, Row};

use crate::statements::Statements;

/// Returns the name and version of each given row that another transaction has locked.
pub(crate) async fn locked_rows(
    connection: &mut MySqlConnection,
    statements: &Statements,
    names: &[&[u8]],
) -> sqlx::Result<BTreeMap<Vec<u8>, u64>> {
    let mut locked = BTreeMap::new();
    for row in sqlx::raw_sql(statements.locked_rows(names)).fetch_all(connection).await? {
        let name: Vec<u8> = row.try_get_unchecked(0)?;
        match row.try_get_unchecked(1)? {
            Some(version) => locked.insert(name, version),
            None => locked.remove(&name),
        };
    }
    Ok(locked)
}
