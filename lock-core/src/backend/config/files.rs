use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// The maximum size of a certificate file in bytes. A bundle of all public CA certificates takes about 256 KiB.
const MAX_CERTIFICATES: u64 = 4 * 1024 * 1024;

/// Reads a file of certificates or keys on a thread for blocking work.
///
/// Backends also connect from the background thread, where a blocking read from a slow disk would delay the renewals of
/// all locks.
///
/// # Errors
///
/// Returns an error if the file cannot be read or is larger than 4 MiB, or the runtime has shut down.
///
/// # Panics
///
/// Panics if called outside a Tokio runtime.
pub async fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    load_limited(path, MAX_CERTIFICATES).await
}

/// Reads a file of at most `limit` bytes, blocking the current thread.
///
/// # Errors
///
/// Returns an error if the file cannot be read or exceeds the limit, as an endless file such as `/dev/zero` does.
pub fn read_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    if File::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut contents)? as u64 > limit {
        let text = format!("the file is larger than {} KiB", limit / 1024);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(contents)
}

pub(super) async fn load_limited(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let path = PathBuf::from(path);
    tokio::task::spawn_blocking(move || read_limited(&path, limit)).await?
}
