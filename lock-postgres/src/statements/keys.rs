//! The unique keys that exclusion depends on. The restore of a dump creates them only after it has loaded all data.

use lock_core::{Error, ErrorKind, backend::Finding};

use super::schema::Schema;

/// The primary key of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) table: &'static str,
    pub(crate) columns: &'static str,
}

impl Key {
    pub(crate) const LOCKS: Self = Self { table: "locks", columns: "name" };
    pub(crate) const QUEUE: Self = Self { table: "queue", columns: "name, owner" };
    pub(crate) const SHARES: Self = Self { table: "shared_claims", columns: "name, owner" };
    pub(crate) const RECORDS: Self = Self { table: "records", columns: "name, key" };
    pub(crate) const FENCES: Self = Self { table: "fences", columns: "name" };

    pub(crate) const ALL: &[Self] = &[Self::LOCKS, Self::QUEUE, Self::SHARES, Self::RECORDS, Self::FENCES];

    /// The keys that requests for exclusive locks depend on.
    pub(crate) const FOR_LOCKS: &[Self] = &[Self::LOCKS, Self::QUEUE];

    /// The keys that requests for shared locks depend on.
    pub(crate) const FOR_SHARES: &[Self] = &[Self::LOCKS, Self::QUEUE, Self::SHARES];

    /// The keys that requests for records depend on.
    pub(crate) const FOR_RECORDS: &[Self] = &[Self::LOCKS, Self::RECORDS];

    /// Reports that this key is missing.
    pub(crate) fn finding(self, schema: &Schema) -> Finding {
        let (table, columns) = (format!("{}.{}", schema.quoted(), self.table), self.columns);
        Finding::error(
            format!("the table {table} has no primary key on ({columns}), so polylock cannot use it safely"),
            format!(
                "if a restore is running, wait until it has finished. Otherwise, run `ALTER TABLE {table} ADD PRIMARY \
                 KEY ({columns})` as the table's owner. If that reports duplicates, follow \"Repairing a table\" in \
                 the README of lock-postgres"
            ),
        )
    }

    /// Returns the error for a request that finds this key missing. The error is transient, because a running restore
    /// will add the key.
    pub(crate) fn error(self, schema: &Schema) -> Error {
        let Finding { problem, remedy, .. } = self.finding(schema);
        Error::new(ErrorKind::Unavailable, format!("{problem}; {remedy}"))
    }
}
