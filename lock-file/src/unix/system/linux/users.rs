use std::{fs, io};

use crate::unix::etc::table;

/// Where systemd keeps users that `/etc/passwd` does not list.
const SYSTEMD_USERS: [&str; 3] = ["/etc/userdb", "/run/userdb", "/var/lib/systemd/home"];

/// Returns the overflow user ID, which the kernel shows for users that are not mapped into this user namespace.
pub(crate) fn unmapped_user() -> Option<u32> {
    fs::read_to_string("/proc/sys/kernel/overflowuid").ok()?.trim().parse().ok()
}

/// Returns whether the tables in `/etc` are the only source of users and groups, or `None` if the tables do not apply
/// to this process.
pub(crate) fn are_tables_complete() -> Option<bool> {
    // In a user namespace, group IDs do not correspond to the IDs in the tables.
    let map = fs::read_to_string("/proc/self/gid_map");
    if map.is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"])) {
        return None;
    }
    let has_files = |directory| fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some());
    let has_no_service = match table("/etc/nsswitch.conf") {
        Ok(sources) => are_local(&sources),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    Some(has_no_service && !SYSTEMD_USERS.into_iter().any(has_files))
}

/// Returns `true` if this `nsswitch.conf` names no directory service for users and groups.
fn are_local(sources: &str) -> bool {
    let lines = sources.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    lines
        .filter(|(database, _)| ["passwd", "group", "initgroups"].contains(&database.trim()))
        .flat_map(|(_, sources)| sources.split_whitespace())
        // A word with `=` is not a source but an action, such as `[SUCCESS=merge]`.
        .all(|source| ["files", "compat", "systemd"].contains(&source) || source.contains('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_service_is_noticed() {
        assert!(are_local(
            "passwd: files systemd # ldap\ngroup: files [SUCCESS=merge] systemd\nhosts: dns\n"
        ));
        for sources in ["passwd: files sss", "passwd: files\n group:ldap files", "initgroups: winbind"] {
            assert!(!are_local(sources), "{sources}");
        }
    }
}
