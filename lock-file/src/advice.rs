//! The parts of a message that the user copies into a shell or a URL.

use std::{os::unix::ffi::OsStrExt, path::Path};

use lock_core::__private::shell_quoted;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_');

/// Quotes the path as one word of a shell command.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/.-_".contains(c)) {
        return text.into_owned();
    }
    shell_quoted(&text)
}

/// Returns the URL of a directory, without options.
pub(crate) fn url(path: &Path) -> String {
    format!("file://{}", percent_encode(path.as_os_str().as_bytes(), ENCODED))
}

/// Extends the advice for an unwritable directory with an alternative: a directory that this user can create.
pub(crate) fn instead_of(path: &Path, first_way: &str) -> String {
    let other = match rustix::process::geteuid().as_raw() {
        0 => "/var/lib/locks".into(),
        user => format!("/var/tmp/polylock-{user}"),
    };
    let example = if path.starts_with(&other) { String::new() } else { format!(", such as file://{other}") };
    format!("{first_way}, or use another URL{example}")
}

/// Suggests a directory on a disk that the system does not clean up automatically.
pub(crate) fn persistent_directory(user: u32, group: Option<u32>) -> String {
    let (options, path, query) = match (user, group) {
        (0, None) => return "such as file:///var/lib/locks".into(),
        (_, None) => (format!("700 -o {user}"), format!("/var/lib/locks-{user}"), String::new()),
        (_, Some(group)) => {
            (format!("2770 -g {group}"), format!("/var/lib/locks-group-{group}"), format!("?group={group}"))
        }
    };
    format!("such as file://{path}{query}, after root has run `install -d -m {options} {path}`")
}
