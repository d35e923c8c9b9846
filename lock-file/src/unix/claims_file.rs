//! The claims file of a lock, such as `orders%2F42.claims`: the holders of a shared lock, and the queue.
//!
//! The file exists only while there are such claims, and changes only while the state file is locked. It is replaced
//! atomically but not synced, because no claim survives a power failure.

use std::io::Write;

use lock_core::{Result, backend::Moment};
use rustix::fs::OFlags;

use super::{
    claims::Claims,
    directory::Directory,
    error::{failed, foreign},
    format,
    state_file::{RequestError, StateFile},
};
use crate::file_name;

/// The maximum size of a claims file, which is enough for more than 100,000 claims.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// The claims file beside one state file.
#[derive(Debug)]
pub(crate) struct ClaimsFile<'a> {
    directory: &'a Directory,
    name: String,
}

/// What a claims file contains.
#[derive(Debug)]
pub(crate) enum Contents {
    Missing,
    Damaged,
    Whole(Claims),
}

impl<'a> ClaimsFile<'a> {
    pub(crate) fn beside(state_file: &StateFile<'a>) -> Self {
        let name = file_name::with_suffix(state_file.name(), file_name::CLAIMS_SUFFIX);
        Self { directory: state_file.directory(), name }
    }

    pub(crate) fn read(&self) -> Result<Contents> {
        let Some(file) = self.directory.open_file(&self.name, OFlags::RDONLY)? else {
            return Ok(Contents::Missing);
        };
        let (path, bytes) =
            (self.directory.path_of(&self.name), self.directory.read(&self.name, file, MAX_BYTES)?);
        // Skip the version check if the file is empty or begins with a zero, because a power failure can leave such a
        // file.
        if bytes.first().is_some_and(|first| *first != 0) {
            format::check_version(&bytes).map_err(|corrupt| foreign(&path, corrupt))?;
        }
        Ok(match format::parse_line(&bytes) {
            Some((claims, "")) => Contents::Whole(claims),
            _ => Contents::Damaged,
        })
    }

    pub(crate) fn write(&self, claims: &Claims) -> Result<()> {
        self.directory.replace_file_without_sync(&self.name, &file_name::temporary(&self.name), |file| {
            file.write_all(format::format_line(claims)?.as_bytes())
        })?;
        Ok(())
    }

    pub(crate) fn remove(&self) -> Result<()> {
        self.directory
            .remove(&self.name)
            .map_err(|e| failed("remove", &self.directory.path_of(&self.name), e))
    }
}

/// Removes a claims file that killed processes have left behind. Keeps the file if its lock is in use, or if polylock
/// did not write it.
pub(crate) fn remove_if_free(directory: &Directory, name: &str, boot: &str) -> Result<bool> {
    let state_file = file_name::with_suffix(name, file_name::SUFFIX);
    // Locking the state file may require creating it. A later cleanup removes it again.
    let Ok(locked) = StateFile::open_or_create(directory, &state_file) else { return Ok(false) };
    match locked.try_lock() {
        Ok(true) => {}
        Ok(false) | Err(RequestError::FileLocked(_)) => return Ok(false),
        Err(RequestError::Failed(error)) => return Err(error),
    }
    let (file, now) = (ClaimsFile::beside(&locked), Moment::now());
    let is_unused = locked.read().is_ok_and(|state| matches!(state.holder(boot, now), Ok(None)))
        && match file.read() {
            Ok(Contents::Whole(claims)) => claims.waiting.iter().all(|waiter| waiter.lease.is_over(now)),
            Ok(Contents::Damaged) => true,
            Ok(Contents::Missing) | Err(_) => false,
        };
    if is_unused {
        file.remove()?;
    }
    Ok(is_unused)
}
