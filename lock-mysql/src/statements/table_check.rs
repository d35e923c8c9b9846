//! Statements that make a request fail before it inserts a row into a damaged table.
//!
//! Naming the primary key in an index hint costs almost nothing, and fails if the key is missing. Statements on a
//! single row use `IGNORE INDEX FOR GROUP BY` for this, because that hint leaves their plan alone. `FORCE INDEX` would
//! scan a table that has a surrogate primary key and a separate unique key on the name.
//!
//! A key on the wrong columns, or an engine without transactions, shows only in `information_schema`. Reading that
//! takes MySQL longer than the request itself, so each connection does it at most once a second.

use crate::{
    sql_text::{on_one_line, with_literals},
    statements::{layout::Layout, table::Table},
};

/// Starts a compound statement of MariaDB.
const BLOCK: &str = "BEGIN NOT ATOMIC";

/// Puts the check of these tables in front of a request.
pub(crate) fn before(request: &str, table: &Table, layouts: &[&Layout]) -> String {
    // This session variable stores the second in which the tables were last found intact.
    let checked = layouts.iter().fold("@checked".to_owned(), |name, layout| name + layout.suffix);
    let (keys, catalog) = (primary_keys(table, layouts), catalog(&checked, table, layouts));
    let is_due = format!("NOT ({checked} <=> UNIX_TIMESTAMP())");
    match request.strip_prefix(BLOCK) {
        Some(request) => format!("{BLOCK} SET {keys}; IF {is_due} THEN SET {catalog}; END IF;{request}"),
        // MySQL has no `IF` statement here, so the request prepares either the check or a statement that does nothing.
        None => format!(
            "SET {keys}, @check = IF({is_due}, \"SET {catalog}\", 'DO 0'); \
             PREPARE table_check FROM @check; EXECUTE table_check; {request}"
        ),
    }
}

/// Returns a check that reads the catalog every time.
pub(crate) fn complete(table: &Table, layouts: &[&Layout]) -> String {
    format!("SET {}, {}", primary_keys(table, layouts), catalog("@unused", table, layouts))
}

/// Does the same as [`complete`], but runs the costly [`unsafe_keys`] only for a table that somebody has changed.
pub(crate) fn complete_on_mariadb(table: &Table, layout: &Layout) -> String {
    let (name, text) = (layout.name(table), on_one_line(include_str!("mariadb/find_changes.sql")));
    let changes = with_literals(&text, &[&name, layout.key, &name]).0;
    let (keys, catalog) = (primary_keys(table, &[layout]), catalog("@unused", table, &[layout]));
    format!("{BLOCK} SET {keys}; IF EXISTS ({changes}) THEN SET {catalog}; END IF; END")
}

/// Returns a query that yields a row if the table accepts duplicates, or if different rows can collide on a unique key.
pub(crate) fn unsafe_keys(table: &Table, layout: &Layout) -> String {
    let (name, key_length) = (layout.name(table), layout.key.split(',').count().to_string());
    let text = on_one_line(include_str!("unsafe_keys.sql"));
    with_literals(&text, &[layout.key, &name, layout.key, &key_length, &name, layout.columns]).0
}

/// Returns assignments that fail if a table has no primary key.
fn primary_keys(table: &Table, layouts: &[&Layout]) -> String {
    let probe = |name| format!("@unused = (SELECT 0 FROM `{name}` FORCE INDEX (PRIMARY) WHERE FALSE)");
    layouts.iter().map(|layout| probe(layout.name(table))).collect::<Vec<_>>().join(", ")
}

/// Returns an assignment of the current time to `variable`. If a table is damaged, the subquery returns a second row,
/// which makes the assignment fail.
fn catalog(variable: &str, table: &Table, layouts: &[&Layout]) -> String {
    let text = on_one_line(include_str!("check_catalog.sql"));
    let query =
        |layout: &&Layout| with_literals(&text, &[&unsafe_keys(table, layout), &layout.name(table)]).0;
    let damage = layouts.iter().map(query).collect::<Vec<_>>().join(" UNION ALL ");
    format!("{variable} = (SELECT UNIX_TIMESTAMP() UNION ALL {damage})")
}
