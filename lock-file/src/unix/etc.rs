//! Reads tables such as `/etc/passwd`.

use std::{io, path::Path};

use lock_core::backend::read_limited;

/// The maximum size of a file such as `/etc/passwd`, which is enough for 100,000 users.
const MAX_TABLE: u64 = 16 * 1024 * 1024;

pub(crate) fn table(path: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_limited(Path::new(path), MAX_TABLE)?).into_owned())
}
