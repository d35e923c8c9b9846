//! Recognises a password that a mistake has put into another part of a URL.
//!
//! polylock refuses such a URL, because its password could reach a server or a log. Only text that is not
//! percent-encoded counts, which leaves a way to write anything that merely looks like a password.

use percent_encoding::percent_decode_str;

use crate::Error;

/// The characters that separate settings in the connection strings of other clients, or in a mistyped URL.
const SEPARATORS: [char; 8] = [',', ';', '&', '?', '#', ' ', '\t', '\n'];

/// Returns the error for a URL with a stray password. It repeats no part of the URL.
#[must_use]
pub fn stray_password_error() -> Error {
    Error::invalid_input(
        "the URL seems to have a password in the wrong place. Write a password as in rediss://:PASSWORD@HOST:PORT or \
         postgres://USER:PASSWORD@HOST/DATABASE, with ? before the first option and & between options. If the URL is \
         correct, write = as %3D and @ as %40 in its password, path and values",
    )
}

/// Returns the position after the first `password=`, in any letter case, or after a short form such as `;Pwd=`.
#[must_use]
pub fn password_start(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    let names_password = |key: &str| {
        let is_word = |short| key.strip_suffix(short).is_some_and(|before| before.ends_with(SEPARATORS));
        key.ends_with("password") || ["pass", "passwd", "pwd"].into_iter().any(is_word)
    };
    text.match_indices('=').find(|(at, _)| names_password(text[..*at].trim_end())).map(|(at, _)| at + 1)
}

/// Returns `true` if the part between a URL's scheme and its options has `password=` outside the login's password.
pub(super) fn is_in_rest(rest: &str) -> bool {
    let Some(start) = password_start(rest) else { return false };
    let (before, after) = rest.split_at(start);
    let begins_login = |login: &str| {
        login.split_once(':').is_some_and(|(user, password)| {
            !user.contains(SEPARATORS) && !user.contains(['/', '[']) && !may_follow_host(password)
        })
    };
    let location = after.split_once('@').filter(|_| before.strip_prefix("//").is_some_and(begins_login));
    location.is_none_or(|(_, location)| password_start(location).is_some())
}

/// Returns `true` if the start of a login's password, up to its `password=`, could also be a port and some settings.
///
/// A stray password with an `@` makes `db:6380,password=a@b` look like a login. The port may be an empty variable, and
/// a pasted connection string has more colons or settings.
fn may_follow_host(text: &str) -> bool {
    let is_plain = text.starts_with(char::is_alphabetic) && text.matches([':', '=']).count() == 1;
    text.contains('@') || (text.contains(SEPARATORS) || text.contains('/')) && !is_plain
}

/// Returns `true` if the name of an option contains part of a login.
pub(super) fn is_in_key(key: &str) -> bool {
    key.contains('@') || is_secret(key) && key.contains(':')
}

/// Returns `true` if the value of an option that is not secret seems to contain a password.
pub(super) fn is_in_value(key: &str, value: &str) -> bool {
    !is_secret(key) && (password_start(value).is_some() || has_login(value))
}

/// Returns `true` if the text has `//user:password@`, as after a slash too many or a URL that was pasted twice.
pub(super) fn has_login(text: &str) -> bool {
    let mut segments =
        text.split("//").skip(1).filter_map(|rest| rest.split('/').find(|part| !part.is_empty()));
    segments.any(|segment| segment.rsplit_once('@').is_some_and(|(login, _)| login.contains(':')))
}

/// Returns `true` if this option's value may be a secret. The path of a file that contains a secret does not count.
pub(super) fn is_secret(key: &str) -> bool {
    let key = percent_decode_str(key).decode_utf8_lossy().to_lowercase();
    !key.ends_with("file") && ["pass", "pwd", "secret", "token", "auth"].iter().any(|word| key.contains(word))
}
