//! Finds out what is wrong with a table, and how to repair it.

use lock_core::{Error, ErrorKind, backend::Finding};
use sqlx::{MySqlConnection, Row};

use crate::{
    connection::{error::Failure, error_codes},
    sql_text::{on_one_line, on_primary, with_literals},
    statements::{
        layout::{FENCES, LOCKS, Layout, QUEUES, RECORDS, SHARES},
        table::Table,
        table_check::unsafe_keys,
    },
};

/// Describes how a table differs from its [`Layout`], and how to repair it.
#[derive(Debug)]
pub(crate) struct Damage {
    problem: String,
    remedy: String,
}

/// Returns `true` if a damaged table can be the cause of this failure.
pub(crate) fn may_cause(failure: &Failure) -> bool {
    matches!(failure, Failure::Sql(sqlx::Error::Database(error), _)
        if error_codes::suggests_damage(error_codes::number(&**error)))
}

/// Replaces a failure with a description of the damage, if the catalog still shows any.
pub(crate) async fn explain(failure: Failure, connection: &mut MySqlConnection, table: &Table) -> Failure {
    let first = find(connection, table).await.ok().and_then(|found| found.into_iter().next());
    first.map_or(failure, |damage| Error::from(damage).into())
}

/// Returns the damage in all of polylock's tables that exist and are visible to the user.
pub(crate) async fn find(connection: &mut MySqlConnection, table: &Table) -> sqlx::Result<Vec<Damage>> {
    let mut found = Vec::new();
    for layout in [LOCKS, QUEUES, SHARES, RECORDS, FENCES] {
        found.extend(inspect(connection, table, layout).await?);
    }
    Ok(found)
}

async fn inspect(
    connection: &mut MySqlConnection,
    table: &Table,
    layout: &Layout,
) -> sqlx::Result<Option<Damage>> {
    let (name, text) = (layout.name(table), on_one_line(include_str!("../statements/describe_layout.sql")));
    let query = on_primary(with_literals(&text, &[&name, &name, &unsafe_keys(table, layout), &name]).0);
    let Some(row) = query.fetch_optional(connection).await? else { return Ok(None) };
    let field = |index: usize| row.try_get_unchecked::<Option<&str>, _>(index).map(Option::unwrap_or_default);
    let (engine, columns, indexes) = (field(0)?, field(1)?, field(2)?);
    let has_unsafe_key = row.try_get_unchecked::<i64, _>(3)? != 0;
    let lacks = |list: &str, wanted: &str| !list.split(',').any(|item| item == wanted);

    Ok(if let Some(column) = layout.columns.split(',').find(|column| lacks(columns, column)) {
        Some(Damage::new(
            &name,
            &format!("has no column `{column}`"),
            "add the column as `polylock schema` defines it",
        ))
    } else if has_unsafe_key || lacks(indexes, "PRIMARY") {
        Some(Damage::of_key(table, layout))
    } else if !engine.eq_ignore_ascii_case("InnoDB") {
        let repair = format!("run: ALTER TABLE `{name}` ENGINE=InnoDB;");
        Some(Damage::new(&name, &format!("has the engine {engine} instead of InnoDB"), &repair))
    } else {
        layout.index.filter(|(index, _)| lacks(indexes, index)).map(|(index, columns)| {
            let repair = format!("run: ALTER TABLE `{name}` ADD KEY {index} ({columns});");
            Damage::new(&name, &format!("has no index `{index}`"), &repair)
        })
    })
}

impl Damage {
    /// Describes a missing primary key or an unsafe unique key. The table may contain duplicates, so the repair copies
    /// its rows to a new table.
    ///
    /// The repair contains no `DROP`, because an SQL console would run that statement even after the copy has failed.
    pub(crate) fn of_key(table: &Table, layout: &Layout) -> Self {
        let (name, Layout { key, columns, newest_first, .. }) = (layout.name(table), layout);
        let repair = format!(
            "run: RENAME TABLE `{name}` TO polylock_damaged; then the SQL from `polylock schema`, and then: INSERT \
             IGNORE INTO `{name}` SELECT {columns} FROM polylock_damaged ORDER BY {newest_first}; Keep the table \
             polylock_damaged until that INSERT has succeeded"
        );
        let problem =
            format!("does not have PRIMARY KEY ({key}), or has another unique key on which rows can collide");
        Self::new(&name, &problem, &repair)
    }

    fn new(name: &str, problem: &str, repair: &str) -> Self {
        Self {
            problem: format!("the table `{name}` {problem}, so polylock cannot rely on it"),
            remedy: format!(
                "if a restore is running, wait for it to finish. Otherwise stop all clients, and {repair}"
            ),
        }
    }
}

impl From<Damage> for Error {
    fn from(Damage { problem, remedy }: Damage) -> Self {
        Self::new(ErrorKind::ForeignData, format!("{problem}; {remedy}"))
    }
}

impl From<Damage> for Finding {
    fn from(Damage { problem, remedy }: Damage) -> Self {
        Self::error(problem, remedy)
    }
}
