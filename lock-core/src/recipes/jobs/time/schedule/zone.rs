//! Loads and names time zones, and splits a period in which the clocks are set forward.

use std::{env, fs, io, path::Path, time::Duration};

use jiff::{Timestamp, tz::TimeZone};

use crate::{
    Error, Result,
    backend::read_limited,
    recipes::jobs::time::{slot::Slot, wall_time::WallTime},
};

const UTC: [&str; 2] = ["UTC", "Etc/UTC"];

/// The maximum size of a time zone file. The largest file in tzdata is smaller than 4 KiB.
const MAX_FILE: u64 = 256 * 1024;

pub(super) fn named(name: &str) -> Result<TimeZone> {
    if UTC.contains(&name) {
        return Ok(TimeZone::UTC);
    }
    check_file_in_tzdir(name)?;
    TimeZone::get(name).ok().filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        Error::invalid_input(format!(
            "cannot load the time zone {name:?}: expected a name such as Europe/Berlin, and the package tzdata"
        ))
    })
}

pub(super) fn of_machine() -> Result<TimeZone> {
    let setting = env::var_os("TZ").unwrap_or_else(|| "/etc/localtime".into());
    let setting = setting.to_string_lossy();
    let setting = setting.strip_prefix(':').unwrap_or(&setting);
    check_file_in_tzdir(setting.rsplit("zoneinfo/").next().unwrap_or(setting))?;
    // If the setting is not the name of a zone, it may be a path.
    if TimeZone::get(setting).is_err() {
        check_file(Path::new(setting))?;
    }
    if let Some(zone) = TimeZone::try_system().ok().filter(|zone| !zone.is_unknown()) {
        return Ok(zone);
    }
    let source = match env::var_os("TZ") {
        Some(name) if UTC.iter().any(|utc| name == *utc) => return Ok(TimeZone::UTC),
        Some(name) => format!("TZ={}", name.display()),
        // No time zone is set, as in most containers, so use UTC as cron does.
        None if cfg!(unix) && fs::symlink_metadata("/etc/localtime").is_err() => return Ok(TimeZone::UTC),
        None => "this machine".into(),
    };
    Err(Error::invalid_input(format!(
        "cannot load the time zone of {source}: correct its name, install the package tzdata, or set one for the job"
    )))
}

fn check_file_in_tzdir(name: &str) -> Result<()> {
    env::var_os("TZDIR").map_or(Ok(()), |directory| check_file(&Path::new(&directory).join(name)))
}

/// Rejects a time zone file that is too large or may be endless, such as a device, because jiff reads files without a
/// size limit. Other errors are left for jiff to report.
fn check_file(path: &Path) -> Result<()> {
    let problem = match fs::metadata(path) {
        Ok(found) if found.is_file() => match read_limited(path, MAX_FILE) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => error.to_string(),
            _ => return Ok(()),
        },
        Ok(found) if !found.is_dir() => "it is not a regular file".into(),
        _ => return Ok(()),
    };
    Err(Error::invalid_input(format!("cannot load the time zone in {}: {problem}", path.display())))
}

/// Returns the name to record for a zone. A zone such as `TZ=CET-1CEST` has no name.
pub(super) fn name(zone: &TimeZone) -> Option<&str> {
    zone.iana_name().map(|name| if UTC.contains(&name) { "UTC" } else { name })
}

/// Returns where to divide a period in which the clocks are set forward.
///
/// Two starts that are one period apart by the local clock are then closer in real time, by the length of the shift. If
/// both are in this period, the second is after the change, and at most one shift before the period's end.
pub(super) fn split(zone: &TimeZone, period: &Slot) -> Option<WallTime> {
    let before = Timestamp::from_millisecond(period.start.as_millis().cast_signed() - 1).ok()?;
    let change = zone.following(before).next()?;
    let shift =
        Duration::from_secs((change.offset().seconds() - zone.to_offset(before).seconds()).try_into().ok()?);
    let (at, end) = (WallTime::from_millis(change.timestamp().as_millisecond().cast_unsigned()), period.end?);
    (at < end && !shift.is_zero() && shift < end.since(period.start)).then(|| at.max(end - shift))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_are_too_large_or_endless_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zone");
        assert!(check_file(directory.path()).is_ok() && check_file(&file).is_ok());
        for size in [256 * 1024, 256 * 1024 + 1] {
            fs::write(&file, vec![0; size]).unwrap();
            assert_eq!(check_file(&file).is_ok(), size == 256 * 1024);
        }
        assert_eq!(check_file(Path::new("/dev/zero")).is_err(), cfg!(unix));
    }
}
