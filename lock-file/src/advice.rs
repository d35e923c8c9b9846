//! The parts of a message that the user copies into a shell or a URL.

use std::{os::unix::ffi::OsStrExt, path::Path};

use lock_core::__private::{persistent_directory, shell_quoted};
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

/// Extends the advice for an unwritable directory with another directory to use.
pub(crate) fn instead_of(path: &Path, first_way: &str) -> String {
    let other = persistent_directory(rustix::process::geteuid().as_raw(), None);
    let is_same = other
        .split([' ', ','])
        .filter_map(|word| word.strip_prefix("file://"))
        .any(|other| path.starts_with(other));
    let example = if is_same { String::new() } else { format!(", {other}") };
    format!("{first_way}, or use another URL{example}")
}
