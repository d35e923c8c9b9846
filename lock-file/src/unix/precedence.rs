//! Gives renewals and releases precedence over requests that sync to disk.
//!
//! All requests poll for the `flock` on the state file, and a grant holds that `flock` while it syncs. During a stream
//! of grants, a renewal would rarely find the file unlocked. A renewal or release that has waited for a while therefore
//! writes a *notice*: a file with a deadline on the boot clock, before which no grant or record write begins.
//!
//! A notice expires by itself, so a stopped or killed process cannot block others. Notices affect only the order of
//! requests, so locks stay correct even if an older polylock ignores them.

use std::{os::unix::fs::FileExt, time::Duration};

use lock_core::backend::Moment;
use rustix::fs::OFlags;

use super::{directory::Directory, state_file::RequestError};
use crate::file_name;

/// The limits for the lifetime of a notice. Within them, a notice lasts for three times the interval between the
/// request's attempts, because that interval grows on a busy machine.
const SHORTEST: Duration = Duration::from_millis(30);
const LONGEST: Duration = Duration::from_millis(500);

/// The number of digits in a notice's deadline, in microseconds. A fixed width lets each notice overwrite the last.
const DIGITS: usize = 20;

/// Writes a notice that holds back grants and record writes until the caller's next attempt. `interval` is the time
/// since the previous attempt. If the notice cannot be written, the caller simply keeps polling.
pub(crate) fn write_notice(directory: &Directory, file: &str, now: Moment, interval: Duration) {
    let lifetime = interval.saturating_mul(3).clamp(SHORTEST, LONGEST);
    if time_left(directory, file, || now) < lifetime
        && let Ok(notice) = directory.create_file(&notice_of(file), OFlags::WRONLY)
    {
        let until = (now + lifetime).since_start().as_micros();
        let _ = notice.write_all_at(format!("{until:0DIGITS$}\n").as_bytes(), 0);
    }
}

/// Treats the state file as locked while a renewal or a release waits for it.
pub(crate) fn give_way(
    directory: &Directory,
    file: &str,
    now: impl FnOnce() -> Moment,
) -> Result<(), RequestError> {
    if time_left(directory, file, now).is_zero() {
        Ok(())
    } else {
        Err(RequestError::FileLocked(file.into()))
    }
}

fn time_left(directory: &Directory, file: &str, now: impl FnOnce() -> Moment) -> Duration {
    let left = read(directory, file).map(|until| until.saturating_since(now()));
    // Ignore a deadline that is further away than `LONGEST`, because it was written before a reboot.
    left.filter(|left| *left <= LONGEST).unwrap_or_default()
}

fn read(directory: &Directory, file: &str) -> Option<Moment> {
    let mut digits = [0; DIGITS];
    directory.open_file(&notice_of(file), OFlags::RDONLY).ok()??.read_exact_at(&mut digits, 0).ok()?;
    Some(Moment::from_start(Duration::from_micros(str::from_utf8(&digits).ok()?.parse().ok()?)))
}

/// Returns the name of the notice. It is named like a temporary file, so that every version of polylock cleans it up.
fn notice_of(file: &str) -> String {
    file_name::temporary(&file_name::with_suffix(file, ".waiting"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::safe_path::Sharing;

    #[test]
    fn a_notice_is_for_one_lock_and_ends_by_itself() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Directory::open(&folder.path().join("locks"), Sharing::default()).unwrap();
        let start = Moment::from_start(Duration::from_secs(100));
        let waits = |file, now| give_way(&directory, file, || now).is_err();
        assert!(!waits("a.lock", start));
        write_notice(&directory, "a.lock", start, Duration::ZERO);
        assert!(waits("a.lock", start) && waits("a.lock", start + SHORTEST / 2) && !waits("b.lock", start));
        assert!(!waits("a.lock", start + SHORTEST));
        assert!(!waits("a.lock", Moment::from_start(Duration::from_secs(5))), "after a reboot");

        for interval in [SHORTEST, Duration::ZERO] {
            write_notice(&directory, "a.lock", start, interval);
            assert!(waits("a.lock", start + 2 * SHORTEST), "a slow process has claimed it");
        }
    }
}
