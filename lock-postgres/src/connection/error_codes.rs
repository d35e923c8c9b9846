//! Classifies the server's error codes.

use lock_core::ErrorKind;
use lock_sql::Class;

/// Classifies an error. A refused login can only be classified by its text, so this matches the TLS messages of
/// PostgreSQL, PgBouncer and Neon.
pub(crate) fn class(code: &str, text: &str) -> Class {
    let has = |words: &[&str]| words.iter().any(|words| text.contains(words));
    match code {
        "28000" | "08P01" | "XX000" if has(&["no encryption", "SSL required", "connection is insecure"]) => {
            Class::NeedsTls
        }
        "28000" if has(&["requires a valid client certificate"]) => Class::NeedsCertificate,
        "28000" if has(&["SSL encryption"]) => Class::RefusesTls,
        "25P03" | "25P04" | "57P01" | "57P02" | "57P03" | "57P05" => Class::Disconnect,
        "40001" | "40P01" => Class::Conflict,
        "57014" => Class::Interruption,
        "55P03" => Class::LockedRow,
        // 42P10 means that a table lacks the key that `ON CONFLICT` names.
        "3F000" | "42P01" | "42883" | "42P10" => Class::MissingObject,
        "42501" => Class::MissingRight,
        _ if code.starts_with("08") => Class::Disconnect,
        _ => Class::Other,
    }
}

/// Returns PostgreSQL's code for a password that PgBouncer has refused, and any other code unchanged.
pub(crate) fn standard_code<'a>(code: &'a str, text: &str) -> &'a str {
    match (code, text) {
        ("08P01", "password authentication failed" | "SASL authentication failed") => "28P01",
        _ => code,
    }
}

pub(crate) fn kind(code: &str) -> ErrorKind {
    match code {
        // The server rejects the user, the password or the client's address, or the user lacks a permission.
        "28000" | "28P01" | "42501" => ErrorKind::Denied,
        // There is no such database, or its encoding lacks a character of the name.
        "3D000" | "22021" | "22P05" => ErrorKind::InvalidInput,
        // A column is missing or has another type, or the table is a view.
        "42703" | "42804" | "42809" | "23502" => ErrorKind::ForeignData,
        "0A000" => ErrorKind::Unsupported,
        // The server is read-only, full, stopping or overloaded, a row is locked, or the code is unknown.
        _ => ErrorKind::Unavailable,
    }
}

pub(crate) fn hint(code: &str) -> &'static str {
    match code {
        // PgBouncer uses this code for all errors of its own.
        "08P01" => "; if a pooler or proxy is in front of the server, check its settings and its log",
        "28P01" => "; check the user and the password",
        "3D000" => "; create the database, or correct its name in the URL",
        "53300" => {
            "; set a smaller `connections`, or allow more connections (`max_connections` needs a restart). If a \
             synchronous standby is down, bring it back instead, because the commits that wait for it keep their \
             sessions"
        }
        "42703" | "42804" | "42809" | "23502" => {
            "; the schema was not created by polylock: choose another `schema` in the URL of every client"
        }
        "22P05" => "; use a database with the encoding UTF8",
        "55P03" => "; another transaction has locked the row",
        "25006" => "; the server is read-only: connect to the primary",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use lock_core::Error;

    use super::*;

    #[test]
    fn a_pooler_that_refuses_the_password_is_not_taken_for_an_outage() {
        assert_eq!(kind(standard_code("08P01", "SASL authentication failed")), ErrorKind::Denied);
        assert_eq!(kind(standard_code("08P01", "query_wait_timeout")), ErrorKind::Unavailable);
    }

    #[test]
    fn only_errors_that_a_retry_cannot_fix_are_permanent() {
        for code in ["28000", "28P01", "42501", "3D000", "42703", "0A000"] {
            assert!(!Error::new(kind(code), "").is_transient(), "{code}");
        }
        for code in ["08006", "25006", "40001", "53300", "55P03", "57014", "57P01", "58030", "XX000"] {
            assert!(Error::new(kind(code), "").is_transient(), "{code}");
        }
    }
}
