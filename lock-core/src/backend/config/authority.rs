use std::fmt;

use percent_encoding::percent_decode_str;

use crate::backend::Address;

/// The part of a server's URL before its options: `//[user[:password]@]servers[/path]`. All fields except `servers` are
/// percent-decoded.
///
/// `Debug` shows no user and no password.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Authority {
    /// The user to log in as.
    pub user: Option<String>,
    /// The password of the user.
    pub password: Option<String>,
    /// One address or several, separated by commas. [`Address::parse_list`] parses them.
    pub servers: String,
    /// The part after the first slash.
    pub path: String,
}

impl Authority {
    /// Parses `login` as `user[:password]` and `location` as `servers[/path]`. Returns `None` if the user, password or
    /// path is not UTF-8 after percent-decoding.
    pub(super) fn decode(login: &str, location: &str) -> Option<Self> {
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (servers, path) = location.split_once('/').unwrap_or((location, ""));
        let decoded = |text| percent_decode_str(text).decode_utf8().ok().map(String::from);
        let unless_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        Some(Self {
            user: unless_empty(decoded(user)?),
            password: unless_empty(decoded(password)?),
            servers: servers.into(),
            path: decoded(path)?,
        })
    }
}

/// Splits `[login@]servers[/path]` at the `@`.
///
/// A path may contain `@`, and a password may contain `/`. The first slash starts the path if it follows a valid list of
/// servers, and is otherwise part of the password.
pub(super) fn split_login(text: &str) -> (&str, &str) {
    let first = text.split('/').next().unwrap_or_default();
    let at = first.rfind('@');
    let at = if are_servers(&first[at.map_or(0, |at| at + 1)..]) { at } else { text.rfind('@') };
    at.map_or(("", text), |at| (&text[..at], &text[at + 1..]))
}

/// Returns `true` if the servers and the start of the path could also be the end of a password, as in
/// `me:p@ss/word@host`.
pub(super) fn is_ambiguous(login: &str, location: &str) -> bool {
    let (servers, path) = location.split_once('/').unwrap_or((location, ""));
    path.contains('@') && (!login.is_empty() || servers.contains(':'))
}

/// Returns `true` if the text is empty or a valid list of addresses.
pub(super) fn are_servers(text: &str) -> bool {
    text.is_empty() || Address::parse_list(text, 0).is_some()
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("servers", &self.servers)
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
