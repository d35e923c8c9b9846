//! Whether other users can change a system crontab, and thereby run commands as root.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use lock_core::__private::shell_quoted;

const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// Returns warnings about the permissions of the file and its directory. A pipe is not checked.
pub(super) fn warnings(file: &Path) -> Vec<String> {
    let file = fs::canonicalize(file).ok().filter(|file| file.is_file());
    file.iter().flat_map(|file| file.ancestors().take(2)).filter_map(warning).collect()
}

fn warning(path: &Path) -> Option<String> {
    let (metadata, shown) = (path.metadata().ok()?, path.display().to_string());
    let is_foreign = ![0, rustix::process::geteuid().as_raw()].contains(&metadata.uid());
    // A sticky directory such as /tmp is safe, because users cannot replace each other's files there.
    let is_sticky = metadata.is_dir() && metadata.mode() & STICKY != 0;
    let is_writable = metadata.mode() & WRITABLE_BY_OTHERS != 0 && !is_sticky;
    let fixes = [is_foreign.then_some("chown root"), is_writable.then_some("chmod go-w")];
    let fixes: Vec<_> =
        fixes.into_iter().flatten().map(|fix| format!("{fix} {}", shell_quoted(&shown))).collect();
    (!fixes.is_empty()).then(|| {
        format!(
            "other users can change {shown}, and can use the crontab to run commands as any user; to prevent that, run: {}",
            fixes.join(" && ")
        )
    })
}
