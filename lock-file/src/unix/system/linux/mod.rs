//! System support for Linux, which uses `/proc` and reads ACLs.

mod acl;
mod flock_holder;
mod users;

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use lock_core::{Error, ErrorKind, Result};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

pub(crate) use self::{
    acl::acl,
    flock_holder::flock_holder,
    users::{are_tables_complete, unmapped_user},
};

/// Returns the ID of the current boot, from which `Moment` counts.
pub(crate) fn boot_id() -> Result<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").map_err(|e| {
        let text = "could not read /proc/sys/kernel/random/boot_id, which is needed to notice a reboot; if this \
                    is a systemd service, remove `ProcSubset=pid` from its unit";
        Error::new(ErrorKind::Unsupported, text).with_source(e)
    })?;
    check_clock()?;
    Ok(boot.trim_end().into())
}

/// Returns a path that leads to an open directory even after a rename. The path is valid only in this process, and only
/// while the directory is open.
pub(crate) fn path_to(directory: &File, _opened_as: &Path) -> io::Result<PathBuf> {
    Ok(format!("/proc/self/fd/{}", directory.as_raw_fd()).into())
}

/// Returns when a file was created, if the file system records that. `Metadata::created` does not work with musl.
pub(crate) fn creation_time(file: &File) -> Option<SystemTime> {
    let status = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME).ok()?;
    let is_known = status.stx_mask & StatxFlags::BTIME.bits() != 0;
    let seconds = u64::try_from(status.stx_btime.tv_sec).ok().filter(|seconds| is_known && *seconds > 0)?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds, status.stx_btime.tv_nsec))
}

/// Returns whether the path is a mount point, or `None` if the kernel does not report that (before Linux 5.8).
pub(crate) fn is_mount_point(path: &Path) -> Option<bool> {
    let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()).ok()?;
    let is_known = status.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT);
    is_known.then(|| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Returns an error if this process has a boot clock that other processes do not share.
fn check_clock() -> Result<()> {
    // The file is missing if the kernel has no time namespaces.
    let offsets = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    let is_shared =
        |line: &str| !line.starts_with("boottime") || line.split_whitespace().skip(1).all(|part| part == "0");
    if offsets.lines().all(is_shared) {
        return Ok(());
    }
    let text = "this process is in a time namespace with its own boot clock, so other processes cannot \
                compare its leases; run it outside";
    Err(Error::new(ErrorKind::Unsupported, text))
}
