use lock_core::{Error, Name, Result};

/// The table comment that identifies the storage format. A client refuses a table of locks with any other comment.
pub(crate) const FORMAT: &str = "polylock, format 1";

/// The name of a temporary schema consists of this prefix and 16 hexadecimal digits.
pub(crate) const SCRATCH: &str = "polylock_scratch_";

const DEFAULT: &str = "polylock";

/// The files that create the tables, functions and procedures, in order.
///
/// These files and [`SHARES`] are used verbatim: their comments end up in users' migrations and in the stored
/// procedures. No client compares or hashes the text, but `findings.sql` recognises the procedures of 0.1.3 and earlier
/// by the phrase `ON CONFLICT DO NOTHING`, so no comment in these files may contain that phrase.
const FILES: [&str; 6] = [
    include_str!("schema/tables.sql"),
    include_str!("schema/helpers.sql"),
    include_str!("schema/hand_over.sql"),
    include_str!("schema/acquire.sql"),
    include_str!("schema/write_record.sql"),
    include_str!("schema/fence.sql"),
];

/// The files that add shared locks to a schema, in order. They also replace the procedure `release`, because its older
/// versions do not notify the readers behind a writer that leaves the queue.
const SHARES: [&str; 6] = [
    include_str!("schema/release.sql"),
    include_str!("shares/table.sql"),
    include_str!("shares/prune_shares.sql"),
    include_str!("shares/admit.sql"),
    include_str!("shares/acquire_shares.sql"),
    include_str!("shares/release_shares.sql"),
];

/// The name of the schema that contains polylock's tables and routines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Schema(String);

impl Schema {
    /// Accepts a name that has only letters, digits and underscores, so that it needs no escaping inside quotes.
    pub(crate) fn new(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        let valid =
            (1..=63).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        if valid {
            return Ok(Self(name));
        }
        Err(Error::invalid_input("invalid `schema`: expected 1 to 63 letters, digits and underscores"))
    }

    /// Returns the name without quotes.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    /// Returns `true` for the temporary schema of a test or benchmark.
    pub(crate) fn is_scratch(&self) -> bool {
        self.0
            .strip_prefix(SCRATCH)
            .is_some_and(|id| id.len() == 16 && id.bytes().all(|b| b.is_ascii_hexdigit()))
    }

    /// Returns the name as an SQL identifier.
    pub(crate) fn quoted(&self) -> String {
        if self.0 == DEFAULT { self.0.clone() } else { format!("\"{}\"", self.0) }
    }

    /// Returns the location of a lock's row, in a form that a user can paste after `SELECT * FROM`.
    pub(crate) fn row(&self, name: &Name) -> String {
        format!("{}.locks WHERE name = '{}'", self.quoted(), name.as_str().replace('\'', "''"))
    }

    /// Returns the statements that create the schema and everything in it.
    pub(crate) fn migration(&self) -> String {
        // Every database has `public`, and even `IF NOT EXISTS` needs the permission to create a schema.
        if self.name() == "public" {
            return self.contents();
        }
        format!("CREATE SCHEMA IF NOT EXISTS {};\n\n{}", self.quoted(), self.contents())
    }

    /// Returns the statements that create the tables and routines in an existing schema.
    pub(crate) fn contents(&self) -> String {
        let comment = format!("COMMENT ON TABLE polylock.locks IS '{FORMAT}';\n");
        [self.rename_in(&FILES.join("\n")), self.shares(), self.rename_in(&comment)].join("\n")
    }

    /// Returns the statements that add shared locks. They lock no existing table, so they delay no other client.
    pub(crate) fn shares(&self) -> String {
        self.rename_in(&SHARES.join("\n"))
    }

    /// Replaces the schema `polylock` in the statements with this schema.
    pub(crate) fn rename_in(&self, statements: &str) -> String {
        statements.replace("polylock.", &format!("{}.", self.quoted()))
    }
}

impl Default for Schema {
    fn default() -> Self {
        Self(DEFAULT.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_needs_escaping_is_refused() {
        for good in ["polylock", "A_1", &"x".repeat(63)] {
            assert_eq!(Schema::new(good).unwrap().0, good);
        }
        for bad in ["", "a b", "a\"b", "a.b", "é", &"x".repeat(64)] {
            assert!(Schema::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn everything_is_in_the_schema() {
        let migration = Schema::new("Locks").unwrap().migration();
        assert!(migration.contains("CREATE SCHEMA IF NOT EXISTS \"Locks\";"), "{migration}");
        assert!(
            migration.contains("COMMENT ON TABLE \"Locks\".locks IS 'polylock, format 1'"),
            "{migration}"
        );
        assert!(!migration.contains("polylock."), "{migration}");
        let created =
            migration.lines().filter(|line| line.starts_with("CREATE ") && !line.contains(" INDEX "));
        for line in created.skip(1) {
            assert!(line.contains(" \"Locks\"."), "{line}");
        }
    }

    #[test]
    fn a_row_can_be_pasted_whatever_the_lock_is_called() {
        let row = Schema::default().row(&Name::new(r"it's a \").unwrap());
        assert_eq!(row, r"polylock.locks WHERE name = 'it''s a \'");
    }
}
