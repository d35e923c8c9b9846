use sqlx::{PgConnection, Row};

use super::{keys::Key, schema::Schema};
use crate::sql_text::{list, on_one_line, on_primary, text, with_literals};

/// The kind, the name, and the first columns or parameters of each object that polylock creates. The columns and
/// parameters distinguish the object from an application's object with the same name.
const OBJECTS: [(&str, &str, &str); 11] = [
    ("table", "locks", "name owner label token since deadline evicted queued served used"),
    ("table", "queue", "name owner ticket released label deadline listener"),
    ("table", "records", "name key format token write_number value written"),
    ("table", "fences", "name token used"),
    ("routine", "next_token", "last"),
    ("routine", "microseconds_until", "moment"),
    ("routine", "hand_over", "lock owner token ticket deadline listener"),
    ("routine", "acquire", "lock_name me my_label lease"),
    ("routine", "release", "lock_name me unanswered"),
    ("routine", "write_record", "lock_name me record_key"),
    ("routine", "fence", "lock_name fencing_token"),
];

/// Like [`OBJECTS`], but lists the objects that only shared locks need.
const SHARES: [(&str, &str, &str); 5] = [
    ("table", "shared_claims", "name owner shares label token since deadline evicted"),
    ("routine", "prune_shares", "lock_name"),
    ("routine", "admit", "lock me channels"),
    ("routine", "acquire_shares", "lock_name me my_label lease"),
    ("routine", "release_shares", "lock_name me unanswered"),
];

/// Describes which of polylock's objects exist in a schema.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) has_schema: bool,
    /// The comment of the table of locks. `None` if there is no such table.
    pub(crate) format: Option<String>,
    /// The objects that polylock has created.
    own: Vec<String>,
    /// The objects that use one of polylock's names, but that polylock has not created.
    pub(crate) foreign: Vec<String>,
    /// The tables whose rows this user may read, lock and delete.
    cleanable: Vec<String>,
    /// The keys that exist, each with the quoted name of its index.
    indexes: Vec<(Key, String)>,
}

impl Catalog {
    pub(crate) async fn read(connection: &mut PgConnection, schema: &Schema) -> sqlx::Result<Self> {
        let objects = || OBJECTS.iter().chain(&SHARES);
        let names = |kind| list(objects().filter(|object| object.0 == kind).map(|object| text(object.1)));
        let query = on_one_line(include_str!("catalog.sql"));
        let query = with_literals(&query, &[&text(schema.name()), &names("table"), &names("routine")]);
        let mut catalog = Self::default();
        for row in sqlx::raw_sql(on_primary(&query.0)).fetch_all(connection).await? {
            let column = |index: usize| row.try_get_unchecked::<&str, _>(index);
            let (kind, name, parts) = (column(0)?, column(1)?, column(2)?);
            if kind == "cleanable" {
                catalog.cleanable.push(name.to_owned());
                continue;
            }
            if kind == "key" {
                if let Some(key) = Key::ALL.iter().find(|key| (key.table, key.columns) == (name, parts)) {
                    catalog.indexes.push((*key, column(3)?.to_owned()));
                }
                continue;
            }
            let Some((.., ours)) = objects().find(|object| (object.0, object.1) == (kind, name)) else {
                catalog.has_schema = true;
                continue;
            };
            if name == "locks" {
                catalog.format = Some(column(3)?.to_owned());
            }
            let is_own = format!("{parts} ").starts_with(&format!("{ours} "));
            let names = if is_own { &mut catalog.own } else { &mut catalog.foreign };
            names.push(name.to_owned());
        }
        Ok(catalog)
    }

    /// Returns `true` if polylock has created the object with this name.
    pub(crate) fn owns(&self, name: &str) -> bool {
        self.own.iter().any(|own| own == name)
    }

    /// Returns `true` if this user may delete old rows from the table of this key.
    ///
    /// The table must be polylock's, because an earlier release may have set itself up in a schema where an
    /// application's table has the same name. Without its key, deleting an old row would delete newer duplicates too.
    pub(crate) fn may_clean(&self, key: Key) -> bool {
        self.owns(key.table)
            && self.index(key).is_some()
            && self.cleanable.iter().any(|table| table == key.table)
    }

    /// Returns the quoted name of the index that enforces this key, if such an index exists.
    pub(crate) fn index(&self, key: Key) -> Option<&str> {
        self.indexes.iter().find(|(found, _)| *found == key).map(|(_, index)| &**index)
    }

    /// Returns the given keys that are missing although their table exists.
    pub(crate) fn missing_keys(&self, keys: &[Key]) -> impl Iterator<Item = Key> {
        keys.iter().copied().filter(|key| self.owns(key.table) && self.index(*key).is_none())
    }

    /// Returns the tables and routines that are missing or were altered, ignoring the objects for shared locks.
    pub(crate) fn missing_objects(&self) -> Vec<&'static str> {
        OBJECTS.iter().map(|(_, name, _)| *name).filter(|name| !self.owns(name)).collect()
    }

    /// Returns `true` if polylock has created nothing.
    pub(crate) fn is_empty(&self) -> bool {
        self.own.is_empty()
    }

    /// Returns `true` if all tables and routines exist, ignoring the objects for shared locks.
    pub(crate) fn is_complete(&self) -> bool {
        self.missing_objects().is_empty()
    }

    /// Returns `true` if everything for shared locks exists.
    pub(crate) fn has_shares(&self) -> bool {
        SHARES.iter().all(|(_, name, _)| self.owns(name))
    }
}
