//! Jobs that are paused, forgotten or waiting for a retry. Releases store these states from 0.1.3 on.

use serde_json::{Value, json};

use crate::{
    lock::Lock,
    version::Version::{self, Current, Last},
};

/// The length of a day in seconds.
const DAY: u64 = 24 * 3600;

const NEXT_KEY: &[&str] = &["--once", "v2"];

/// Checks that this version obeys the pauses of a sample, and reads the newer fields of its histories.
pub(crate) fn check_sample(url: &str) {
    // The pause of the longest possible name is kept under a hash.
    for (name, length) in [("paused", None), (&*"x".repeat(255), Some(36_500 * DAY))] {
        let pause = &job(Current, url, name)["paused"];
        let since = pause["since"].as_u64().expect("the job is not paused");
        assert_eq!(
            (&pause["by"], pause["until"].as_u64()),
            (&json!("ops"), length.map(|length| since + length))
        );
        let lock = Lock::new(url, name);
        lock.assert_done(Current, NEXT_KEY);
        manage(Current, url, "resume", name);
        lock.start(Current, NEXT_KEY).succeeds();
    }
    Lock::new(url, "resumed").start(Current, NEXT_KEY).succeeds();

    // The release has limited the delay to 100 days, counted from the end of the run.
    let retried = job(Current, url, "retried");
    let delay = retried["retry_at"].as_u64().unwrap() - retried["runs"][0]["started"].as_u64().unwrap();
    assert_eq!(delay / DAY, 100);
    assert_eq!(job(Current, url, "repeated")["repeats"], true);
}

/// Checks that each version obeys the other's pauses and retry delays, and can forget the other's jobs.
pub(crate) fn check_side_by_side(url: &str) {
    let flags = ["--once", "v1", "--retry-after", "1h"];
    for (first, second) in [(Last, Current), (Current, Last)] {
        let name = format!("managed {first:?}");
        let lock = Lock::new(url, &name);
        let mut failing = first.command();
        failing.args(["run", &name, "--url", url]).args(flags).args(["--", "false"]);
        assert_eq!(failing.status().unwrap().code(), Some(1));
        assert!(job(second, url, &name)["retry_at"].is_number());
        lock.assert_busy_for(second, &flags);

        manage(first, url, "pause", &name);
        lock.assert_done(second, NEXT_KEY);
        manage(second, url, "resume", &name);
        lock.start(first, NEXT_KEY).succeeds();

        let is_listed = || first.json(url, &["jobs"]).iter().any(|job| job["name"] == name);
        assert!(is_listed());
        manage(second, url, "forget", &name);
        assert!(!is_listed());
    }
}

fn job(version: Version, url: &str, name: &str) -> Value {
    version.json(url, &["jobs", name]).remove(0)
}

fn manage(version: Version, url: &str, subcommand: &str, name: &str) {
    let output = version.command().args([subcommand, name, "--url", url]).output().unwrap();
    assert!(output.status.success(), "{version:?} {subcommand}: {output:?}");
}
