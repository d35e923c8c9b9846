//! System support for macOS, which has no `/proc`. ACLs are not read.

use std::{
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use lock_core::Result;

use crate::unix::grantee::Grantee;

/// Returns the ID of the current boot, from which `Moment` counts.
#[cfg(target_os = "macos")]
pub(crate) fn boot_id() -> Result<String> {
    use lock_core::{Error, ErrorKind};
    use sysctl::{Ctl, Sysctl};

    Ctl::new("kern.bootsessionuuid").and_then(|boot| boot.value_string()).map_err(|e| {
        let text = "could not read kern.bootsessionuuid, which is needed to notice a reboot";
        Error::new(ErrorKind::Unsupported, text).with_source(e)
    })
}

/// Returns a fixed ID, for testing this module on Linux. As a result, a lease that a power failure has damaged remains
/// an error after the reboot.
#[cfg(not(target_os = "macos"))]
pub(crate) fn boot_id() -> Result<String> {
    Ok("unknown".into())
}

/// Returns the path of an open directory, or an error if the path now leads to another directory.
pub(crate) fn path_to(directory: &File, opened_as: &Path) -> io::Result<PathBuf> {
    let (open, named) = (directory.metadata()?, opened_as.metadata()?);
    if (open.dev(), open.ino()) != (named.dev(), named.ino()) {
        return Err(io::Error::other("another directory has taken its place"));
    }
    Ok(opened_as.into())
}

/// Always returns `None`. The caller relies on a new file having equal creation and modification times, which is
/// untested on macOS.
pub(crate) fn creation_time(_file: &File) -> Option<SystemTime> {
    None
}

pub(crate) fn is_mount_point(_path: &Path) -> Option<bool> {
    None
}

pub(crate) fn acl(_path: &Path, _group: u32) -> Option<Vec<(Grantee, u32)>> {
    None
}

pub(crate) fn flock_holder(_file: &File) -> Option<String> {
    None
}

pub(crate) fn unmapped_user() -> Option<u32> {
    None
}

/// Returns `Some(false)`, because on macOS the tables in `/etc` list only system accounts.
pub(crate) fn are_tables_complete() -> Option<bool> {
    Some(false)
}
