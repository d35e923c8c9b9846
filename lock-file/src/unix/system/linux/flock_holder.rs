use std::{fs, fs::File, os::unix::fs::MetadataExt};

/// Describes the process that holds the `flock` lock on a file, for error texts.
pub(crate) fn flock_holder(file: &File) -> Option<String> {
    let file = file.metadata().ok()?;
    let device = file.dev();
    let wanted =
        format!("{:02x}:{:02x}:{}", rustix::fs::major(device), rustix::fs::minor(device), file.ino());
    let pid = find(&fs::read_to_string("/proc/locks").ok()?, &wanted)?;
    Some(match fs::read_to_string(format!("/proc/{pid}/comm")) {
        Ok(command) => format!("process {pid} ({})", command.trim_end()),
        Err(_) => format!("process {pid}"),
    })
}

/// Finds a line of `/proc/locks` such as `1: FLOCK  ADVISORY  WRITE 9015 fe:00:10010948 0 EOF`. Processes
/// that wait for a lock have `->` after the number.
fn find(locks: &str, wanted: &str) -> Option<u32> {
    locks.lines().find_map(|line| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [_, "FLOCK", _, _, pid, inode, ..] if inode == wanted => pid.parse().ok(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_process_that_holds_the_lock_on_this_file_is_found() {
        let locks = "1: POSIX  ADVISORY  WRITE 11 fe:00:77 0 EOF\n\
                     2: FLOCK  ADVISORY  WRITE 22 fe:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  READ  33 fe:00:77 0 EOF\n\
                     3: -> FLOCK  ADVISORY  WRITE 44 fe:00:77 0 EOF\n\
                     garbage\n";
        assert_eq!(find(locks, "fe:00:77"), Some(33));
        assert_eq!(find(locks, "fe:00:78"), None);
    }
}
