//! Measures the time of a write that is synced to a disk.

use std::{
    io::{self, Write},
    path::Path,
};

use crate::measure::median_ms;

/// The file system type that `statfs` reports for tmpfs.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// Returns the median time to append 512 bytes to a file in `folder` and sync it, in milliseconds.
///
/// It first syncs the whole file system, so that no earlier write delays what is measured next.
///
/// # Errors
///
/// Returns an error if the folder is in memory or cannot be written.
pub fn sync_time(folder: &Path) -> io::Result<f64> {
    if rustix::fs::statfs(folder)?.f_type == TMPFS {
        return Err(io::Error::other("it is in memory, not on a disk"));
    }
    let mut file = tempfile::tempfile_in(folder)?;
    rustix::fs::syncfs(&file)?;
    median_ms(200, || file.write_all(&[1; 512]).and_then(|()| file.sync_data()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_folder_in_memory_is_no_disk() {
        let error = super::sync_time("/dev/shm".as_ref()).unwrap_err();
        assert!(error.to_string().contains("in memory"), "{error}");
    }
}
