//! What `polylock check` says about a lock directory.

use std::path::Path;

use lock_core::backend::{Finding, ServerInfo};
use rustix::process::geteuid;

use crate::{advice, directory::Directory, file_system::FileSystem, store::Store};

/// systemd-tmpfiles and similar programs remove old files from these directories.
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

impl Store {
    pub(crate) fn server_info(&self) -> ServerInfo {
        let mut info = ServerInfo::new(Some(format!("a directory on {}", self.file_system.name())), None);
        let directories = [&*self.directory, &self.liveness.processes.directory];
        info.findings.extend(directories.into_iter().filter_map(Directory::missing_rights));
        let better = advice::lasting_directory(geteuid().as_raw(), self.directory.group());
        info.findings.extend(risky_file_system(self.file_system, &better));
        info.findings.extend(risky_path(self.directory.path(), &better));
        info
    }
}

fn risky_file_system(file_system: FileSystem, better: &str) -> Option<Finding> {
    let (problem, remedy) = match file_system {
        FileSystem::Disk(_) => return None,
        FileSystem::Overlay => (
            "in a container, other containers do not see these locks, and a new one has no tokens and no records",
            "use a directory in a volume".into(),
        ),
        FileSystem::Memory => (
            "after a reboot, fencing tokens begin again at 1, and jobs that run once run again",
            format!("use a directory on a disk, {better}"),
        ),
        FileSystem::Network(_) => (
            "processes of different machines can hold the same lock",
            format!("use a server for several machines, or a local directory, {better}"),
        ),
    };
    Some(Finding::risk(format!("the directory is on {}: {problem}", file_system.name()), remedy))
}

fn risky_path(path: &Path, better: &str) -> Option<Finding> {
    let temporary = TEMPORARY.into_iter().find(|temporary| path.starts_with(temporary))?;
    Some(Finding::risk(
        format!("old files in {temporary} may be removed automatically, and tokens and records with them"),
        format!("use another directory, {better}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_outside_of_the_temporary_directories_has_no_risk() {
        assert_eq!(risky_file_system(FileSystem::Disk(None), ""), None);
        for risky in [FileSystem::Overlay, FileSystem::Memory, FileSystem::Network("NFS")] {
            let finding = risky_file_system(risky, "").unwrap();
            assert!(!finding.is_error && finding.problem.contains(risky.name()), "{finding:?}");
        }
        let paths = ["/tmp/locks", "/var/tmp/a/b", "/tmp2/locks", "/var/lib/locks"];
        assert_eq!(paths.map(|path| risky_path(Path::new(path), "").is_some()), [true, true, false, false]);
    }
}
