//! Turns the files in `statements/` into the SQL that is sent to the server.
//!
//! Parameters are inserted as literals everywhere except in the module `prepared`. A pooler such as `PgBouncer` may
//! send each message to a different session, which breaks even unnamed prepared statements.

use std::time::Duration;

use lock_core::backend::Owner;
use sqlx::AssertSqlSafe;

/// Makes Pgpool-II send a statement to the primary. Unlike [`on_primary`], it is safe in an application's transaction.
pub(crate) const NO_LOAD_BALANCE: &str = "/*NO LOAD BALANCE*/";

/// Removes the comments, line breaks and indentation of a file.
pub(crate) fn on_one_line(file: &str) -> String {
    let code = file.lines().flat_map(|line| line.split("--").next());
    code.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// Keeps a proxy from sending statements to a standby, and from answering them out of its cache.
///
/// Pgpool-II sends a message with several statements to the primary, and caches it only if it begins with a query. So
/// this function prepends a harmless `SET LOCAL`, whose effect ends with the transaction.
pub(crate) fn on_primary(statements: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!("{NO_LOAD_BALANCE} SET LOCAL jit = off; {statements}"))
}

/// Puts literals in place of the question marks.
pub(crate) fn with_literals(text: &str, literals: &[&str]) -> AssertSqlSafe<String> {
    let length = text.len() + literals.iter().map(|literal| literal.len()).sum::<usize>();
    let mut filled = String::with_capacity(length);
    let mut literals = literals.iter();
    for part in text.split('?') {
        filled += part;
        filled += literals.next().copied().unwrap_or_default();
    }
    AssertSqlSafe(filled)
}

/// Formats bytes as a hexadecimal SQL expression, which needs no escaping and means the same under all settings.
pub(crate) fn bytes(bytes: &[u8]) -> String {
    let mut literal = String::with_capacity(2 * bytes.len() + 15);
    literal += "decode('";
    for byte in bytes {
        for digit in [byte >> 4, byte & 15] {
            literal.push(char::from_digit(digit.into(), 16).unwrap_or('0'));
        }
    }
    literal + "','hex')"
}

/// Formats a string as an SQL expression that is safe for any content.
pub(crate) fn text(text: &str) -> String {
    // Use an ordinary literal if the text needs no escaping, because that costs the server less than decoding hex.
    let is_plain = |byte: u8| (byte.is_ascii_graphic() || byte == b' ') && !matches!(byte, b'\'' | b'\\');
    if text.bytes().all(is_plain) {
        return format!("'{text}'");
    }
    format!("convert_from({},'UTF8')", bytes(text.as_bytes()))
}

/// Formats a duration as an interval in hours, minutes and seconds. A plain number of microseconds would not work,
/// because PostgreSQL 14 refuses more than 2,147,483,647 of any unit.
pub(crate) fn interval(length: Duration) -> String {
    let (micros, seconds) = (length.subsec_micros(), length.as_secs());
    format!("interval '{}:{:02}:{:02}.{micros:06}'", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Formats an owner as a UUID literal.
pub(crate) fn uuid(owner: Owner) -> String {
    format!("'{}'", owner.to_hex())
}

/// Parses an owner from the server's text form of a UUID.
pub(crate) fn from_uuid(uuid: &str) -> Option<Owner> {
    Owner::from_hex(&uuid.replace('-', ""))
}

pub(crate) fn list(literals: impl Iterator<Item = String>) -> String {
    literals.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_cannot_break_out_of_its_literal() {
        for plain in ["", "orders/42", "a b", "?\"$1--"] {
            assert_eq!(text(plain), format!("'{plain}'"));
        }
        for (other, hex) in [("it's", "69742773"), ("a\\", "615c"), ("a\n", "610a"), ("ü", "c3bc")] {
            assert_eq!(text(other), format!("convert_from(decode('{hex}','hex'),'UTF8')"));
        }
    }

    #[test]
    fn an_interval_has_hours_minutes_seconds_and_microseconds() {
        assert_eq!(interval(Duration::from_millis(33_000)), "interval '0:00:33.000000'");
        assert_eq!(interval(Duration::from_micros(3_661_000_001)), "interval '1:01:01.000001'");
        assert_eq!(interval(Duration::from_hours(876_000)), "interval '876000:00:00.000000'");
    }

    #[test]
    fn comments_are_not_sent() {
        let file = "-- Why.\nSELECT\n    ?, -- what\n    ?\n\nFROM a\n";
        assert_eq!(on_one_line(file), "SELECT ?, ? FROM a");
        assert_eq!(with_literals(&on_one_line(file), &["1", "NULL"]).0, "SELECT 1, NULL FROM a");
    }

    #[test]
    fn a_literal_has_digits_only() {
        assert_eq!(text("a'\\\u{e9}"), "convert_from(decode('61275cc3a9','hex'),'UTF8')");
    }
}
