use std::{io, path::Path};

use lock_core::{Error, ErrorKind};

use super::advice;

/// Returns the error for a failed file operation. `doing` completes "could not … PATH".
pub(crate) fn failed(doing: &str, path: &Path, error: impl Into<io::Error>) -> Error {
    let error = error.into();
    let path = path.display();
    let (kind, hint) = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            (ErrorKind::Denied, "; give this user access, or use another directory")
        }
        io::ErrorKind::ReadOnlyFilesystem => (ErrorKind::Denied, "; use a directory that can be written"),
        io::ErrorKind::NotFound => (ErrorKind::InvalidInput, "; was the lock directory removed?"),
        io::ErrorKind::NotADirectory => (ErrorKind::InvalidInput, "; it is not a directory"),
        // O_NOFOLLOW returns ELOOP, whose `io::ErrorKind` is unstable.
        _ if error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) => {
            (ErrorKind::ForeignData, "; symbolic links are not followed")
        }
        _ => (ErrorKind::Unavailable, ""),
    };
    Error::new(kind, format!("could not {doing} {path}{hint}: {error}")).with_source(error)
}

/// Like [`failed`], but for the first use of the lock directory. The error suggests a directory to use instead.
pub(crate) fn unusable(doing: &str, path: &Path, error: impl Into<io::Error>) -> Error {
    let error = error.into();
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => advice::instead_of(path, "give this user access"),
        io::ErrorKind::ReadOnlyFilesystem => advice::instead_of(path, "mount it for writing"),
        _ => return failed(doing, path, error),
    };
    Error::new(ErrorKind::Denied, format!("could not {doing} {}: {error}; {remedy}", path.display()))
        .with_source(error)
}

/// Returns the error for a file that is damaged, or that polylock did not write. `problem` completes "PATH …".
pub(crate) fn foreign(path: &Path, problem: &str) -> Error {
    Error::new(ErrorKind::ForeignData, format!("{} {problem}", path.display()))
}
