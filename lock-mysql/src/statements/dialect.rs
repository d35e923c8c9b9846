use std::{borrow::Cow, time::Duration};

/// Selects the SQL that differs between MariaDB and MySQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// MariaDB can prepare a block of several statements.
    MariaDb,
    /// MySQL can prepare only single statements, so longer requests contain their parameters as literals.
    MySql,
}

impl Dialect {
    /// Adapts a renewal so that it reports a locked table before it times out.
    ///
    /// A renewal times out after about a sixth of its lease, which can be less than the second that a session waits for
    /// a locked table. Only MariaDB supports a shorter wait.
    pub(crate) fn renewal(self, text: &str, lease: Duration) -> Cow<'_, str> {
        if self == Self::MariaDb && lease < Duration::from_secs(10) {
            text.replacen("UPDATE", "SET STATEMENT lock_wait_timeout = 0 FOR UPDATE", 1).into()
        } else {
            text.into()
        }
    }
}
