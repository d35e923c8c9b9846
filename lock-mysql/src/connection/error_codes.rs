//! Classifies the server's error codes.

use lock_core::ErrorKind;
use lock_sql::Class;
use sqlx::{error::DatabaseError, mysql::MySqlDatabaseError};

pub(crate) fn number(error: &dyn DatabaseError) -> u16 {
    error.try_downcast_ref().map_or(0, MySqlDatabaseError::number)
}

pub(crate) fn class(number: u16) -> Class {
    match number {
        1053 | 1077 | 1079 | 1080 | 1152 | 1153 | 1158..=1161 | 1184 | 1927 | 3169 | 4031 => {
            Class::Disconnect
        }
        // 1213 is a deadlock, or a failed certification on Galera. 1020 means that a row has changed since it was read.
        1213 | 1020 => Class::Conflict,
        1317 | 1969 | 3024 => Class::Interruption,
        1205 => Class::LockedRow,
        1146 => Class::MissingObject,
        1142 | 1143 => Class::MissingRight,
        1094 => Class::UnknownSession,
        3159 => Class::NeedsTls,
        // MariaDB 10.11 reports a plain "access denied" when `require_secure_transport` rejects a login without TLS.
        1045 => Class::MayNeedTls,
        _ => Class::Other,
    }
}

pub(crate) fn kind(number: u16) -> ErrorKind {
    match number {
        // The server rejects the user, the password or the client's address, or the user lacks a permission.
        1044 | 1045 | 1095 | 1130 | 1142 | 1143 | 1227 | 1251 | 1370 | 1396 | 1410 | 1524 | 1698 | 1820
        | 1862 | 3118 | 3159 | 3955 | 4151 => ErrorKind::Denied,
        1049 => ErrorKind::InvalidInput,
        // A column is missing or has another type, or the table is a view.
        1054 | 1136 | 1264 | 1265 | 1288 | 1347 | 1364 | 1366 | 1406 => ErrorKind::ForeignData,
        1235 | 1286 | 1665 | 4707 => ErrorKind::Unsupported,
        // The server is read-only, full, stopping or overloaded, a row is locked, or the code is unknown.
        _ => ErrorKind::Unavailable,
    }
}

/// Returns `true` for a wrong or missing password, and for an account that MySQL has blocked after several of them.
pub(crate) fn rejects_password(number: u16) -> bool {
    matches!(number, 1045 | 1698 | 3955)
}

/// Returns `true` for a duplicate in an unexpected key, several rows of one lock, a missing index, and a failed
/// [check of the catalog](crate::statements::table_check).
pub(crate) fn suggests_damage(number: u16) -> bool {
    matches!(number, 1062 | 1172 | 1176 | 1242)
}

/// Returns `true` if the server does not know a statement, function or variable. TiDB and Vitess also use the general
/// code 1105 for that, and TiDB has codes of its own from 8000 on.
pub(crate) fn suggests_other_product(number: u16) -> bool {
    matches!(number, 1064 | 1105 | 1149 | 1193 | 1231 | 1235 | 1295 | 1305 | 8000..9000)
}

pub(crate) fn hint(number: u16) -> &'static str {
    match number {
        1040 | 1203 | 1226 => {
            "; allow this user more connections, or set a smaller `connections`. If a semi-synchronous replica is \
             down, bring it back instead, because the commits that wait for it keep their sessions"
        }
        1045 => "; check the user and the password, and whether the user needs a client certificate",
        1049 => "; create the database, or correct its name in the URL",
        // The server has one code for a locked row and a locked table.
        1205 => {
            "; another transaction has locked the row, or a backup has locked the table. Run mysqldump or mariadb-dump \
             with --single-transaction, skip the tables of polylock with --ignore-table, or keep the locks in another \
             database"
        }
        9006 => "; add a rule to ProxySQL that sends all queries of this user to the primary",
        _ if suggests_damage(number) => {
            "; a table of polylock may be damaged, or a restore may be running: run `polylock check` to see the fix"
        }
        1290 | 1792 | 1836 | 3100 => "; the server is read-only: connect to the primary",
        1665 => {
            "; set binlog_format to ROW or MIXED, first on the replicas (the binary log will grow faster)"
        }
        _ if kind(number) == ErrorKind::ForeignData => {
            "; the table was not created by polylock: choose another table with the `table` option"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use lock_core::Error;

    use super::*;

    #[test]
    fn only_errors_that_a_retry_cannot_fix_are_permanent() {
        for number in [1044, 1045, 1142, 1227, 1698, 1049, 1054, 1665] {
            assert!(!Error::new(kind(number), "").is_transient(), "{number}");
        }
        for number in [1040, 1053, 1205, 1213, 1290, 1317, 1792, 1836, 1927, 1969, 3024, 4031, 9999] {
            assert!(Error::new(kind(number), "").is_transient(), "{number}");
        }
    }
}
