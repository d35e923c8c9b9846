//! Reads information about processes from Linux's `/proc`.
//!
//! `/proc` uses the process IDs of the namespace in which it was mounted. In a container, that may be an outer
//! namespace, so translate each ID with [`here`] before passing it to a system call.

use std::{fs, io, sync::LazyLock};

use rustix::{
    io::Errno,
    process::{Pid, getpid},
};

/// The fields of `/proc/PID/stat` that polylock needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stat {
    pub(super) parent: Option<Pid>,
    pub(super) group: Option<Pid>,
    pub(super) session: Option<Pid>,
}

impl Stat {
    pub(super) fn of(number: Pid) -> Option<Self> {
        Self::parse(&read(number, "stat").ok()?)
    }

    /// Parses `1 (name) S parent group session …`, where the name may contain any character.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.rsplit_once(')')?.1.split_whitespace().skip(1);
        // Treat a negative ID as missing. The parent, group and session are all -1 while the process is being reaped.
        let mut pid = || fields.next()?.parse().ok().map(|raw: i32| Pid::from_raw(raw.max(0)));
        Some(Self { parent: pid()?, group: pid()?, session: pid()? })
    }
}

/// Reads a file of a process. It may not be UTF-8, because Linux cuts the name of a process after 15 bytes.
pub(super) fn read(number: Pid, file: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(format!("/proc/{number}/{file}"))?).into_owned())
}

/// Returns the children of a process's main thread, including those whose own files the system hides.
pub(super) fn children(number: Pid) -> Vec<Pid> {
    let list = read(number, &format!("task/{number}/children")).unwrap_or_default();
    list.split_whitespace().filter_map(|child| Pid::from_raw(child.parse().ok()?)).collect()
}

/// Returns the ID under which this process appears in `/proc`.
pub(super) fn own_number() -> Option<Pid> {
    fs::read_link("/proc/self").ok()?.to_str()?.parse().ok().and_then(Pid::from_raw)
}

/// Returns every process that `/proc` shows.
pub(super) fn all() -> io::Result<Vec<(Pid, Stat)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let Some(number) = name.to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) else { continue };
        match read(number, "stat") {
            Ok(line) => found.extend(Stat::parse(&line).map(|stat| (number, stat))),
            Err(error) if lacks_resources(&error) => return Err(error),
            // The process has just ended, or the system hides it.
            Err(_) => {}
        }
    }
    Ok(found)
}

fn lacks_resources(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// Translates a process ID from `/proc` to our own PID namespace.
pub(super) fn here(number: Pid) -> Option<Pid> {
    /// How many levels our PID namespace is nested below the namespace of `/proc`.
    static DEPTH: LazyLock<usize> = LazyLock::new(|| match own_number() {
        Some(number) if number != getpid() => pids(number).map_or(0, |pids| pids.len().saturating_sub(1)),
        _ => 0,
    });
    match *DEPTH {
        0 => Some(number),
        depth => pids(number)?.get(depth).copied().flatten(),
    }
}

/// Returns the pids of a process, from the namespace of `/proc` inwards.
fn pids(number: Pid) -> Option<Vec<Option<Pid>>> {
    let status = read(number, "status").ok()?;
    let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
    Some(pids.split_whitespace().map(|pid| pid.parse().ok().and_then(Pid::from_raw)).collect())
}

#[cfg(test)]
mod tests {
    use nix::unistd;
    use rustix::process::getppid;

    use super::*;
    use crate::process::system::own_group;

    #[test]
    fn proc_agrees_with_system_calls_about_this_process() {
        let session = Pid::from_raw(unistd::getsid(None).unwrap().as_raw());
        let expected = Stat { parent: getppid(), group: own_group(), session };
        assert_eq!(Stat::of(getpid()), Some(expected));
        assert_eq!((own_number(), here(getpid())), (Some(getpid()), Some(getpid())));
        assert!(all().unwrap().contains(&(getpid(), expected)));
        assert_eq!(Stat::parse("7 (a) Z 1 (b)) Z 1 1 1 0").unwrap().parent, Some(Pid::INIT));
    }

    #[test]
    fn a_leader_in_another_namespace_has_no_pid() {
        let outside = Stat { parent: None, group: None, session: None };
        assert_eq!(Stat::parse("7 (a) S 0 0 0 0"), Some(outside));
    }

    #[test]
    fn a_process_that_is_being_reaped_belongs_to_nobody() {
        let reaped = Stat { parent: None, group: None, session: None };
        assert_eq!(Stat::parse("7 (a) X -1 -1 -1 0"), Some(reaped));
    }
}
