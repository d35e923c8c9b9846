//! Checks that the last release and this version work together, on any backend.

use std::{thread, time::Duration};

use serde_json::json;

use crate::{
    lock::Lock,
    managed_jobs,
    sample::column,
    version::Version::{self, Current, Last},
};

/// A ttl that is longer than any test waits, so that a lock that is not released makes the test fail.
const LONG_TTL: &str = "--ttl=2m";

const SHORT_TTL: Duration = Duration::from_secs(9);

/// Checks locks, jobs and shared locks.
pub(crate) fn check_everything(urls: &[String; 2]) {
    check_locks(urls);
    check_jobs(urls);
    check_shares(&urls[0]);
}

/// Checks that each version gets a lock after the other, that they exclude each other, and that they hand over.
///
/// The release is the first to use the first URL, and this version is the first to use the second.
pub(crate) fn check_locks(urls: &[String; 2]) {
    follows(&urls[0], Last, Current);
    follows(&urls[1], Current, Last);
    thread::scope(|scope| {
        for url in urls {
            for (first, second) in [(Last, Current), (Current, Last)] {
                scope.spawn(move || waits_through_renewals(url, first, second));
                scope.spawn(move || {
                    excludes(url, first, second);
                    mixed_queue(url, first, [first, second]);
                    mixed_queue(url, first, [second, first]);
                });
            }
        }
    });
}

/// Checks that neither version runs a job that the other has done, and that both manage the same jobs.
pub(crate) fn check_jobs(urls: &[String; 2]) {
    for url in urls {
        for (first, second) in [(Last, Current), (Current, Last)] {
            for flags in [["--once-per", "7d"], ["--once", "v1"]] {
                let lock = lock(url, flags[0], &[first, second]);
                lock.start(first, &flags).succeeds();
                lock.assert_done(second, &flags);
            }
        }
    }
    check_histories(&urls[0]);
    managed_jobs::check_side_by_side(&urls[0]);
}

/// Checks that the versions share the times of a schedule, and that each lists and continues the other's runs.
fn check_histories(url: &str) {
    // A new slot begins only every four years.
    let flags = ["--schedule", "0 0 29 2 *", "--time-zone=Asia/Kolkata"];
    for (first, second) in [(Last, Current), (Current, Last)] {
        let name = format!("history {first:?}");
        let lock = Lock::new(url, &name);
        let mut failing = first.command();
        failing.args(["run", &name, "--url", url]).args(flags).args(["--", "false"]);
        assert_eq!(failing.status().unwrap().code(), Some(1));
        lock.start(second, &flags).succeeds();
        lock.assert_done(first, &flags);
        for version in [first, second] {
            let jobs = version.json(url, &["jobs"]);
            let job = jobs.iter().find(|job| job["name"] == name).expect("the job is not listed");
            assert_eq!(column(&job["runs"], "result"), json!(["done", "failed"]), "{version:?}");
            assert_eq!(column(&job["runs"], "attempt"), json!([2, 1]), "{version:?}");
        }
    }
}

/// Checks that the versions share the periods of a job in zones other than UTC, and that its history shows both.
pub(crate) fn check_periods(url: &str) {
    let zones = ["Asia/Kolkata", "America/Los_Angeles", "Australia/Lord_Howe"];
    let cases = zones.into_iter().flat_map(|zone| ["4h", "12h", "1d"].map(|period| (zone, period)));
    for (number, (zone, period)) in cases.enumerate() {
        for versions in [[Last, Current, Last], [Current, Last, Current]] {
            let name = format!("period {number} {versions:?}");
            let run = |version: Version, script: &str| {
                let mut command = version.command();
                command.args(["run", &name, "--url", url, "--once-per", period, "--", "sh", "-c", script]);
                command.env("TZ", zone).output().unwrap()
            };
            assert_eq!(run(versions[1], "exit 3").status.code(), Some(3));
            let outputs = versions.map(|version| run(version, "echo $POLYLOCK_SLOT"));
            assert!(outputs.iter().all(|output| output.status.success()), "{zone} {period}: {outputs:?}");
            // A period may end between the runs, so allow several runs as long as their slots differ.
            let slots: Vec<_> =
                outputs.iter().map(|output| &output.stdout).filter(|slot| !slot.is_empty()).collect();
            assert!(!slots.is_empty() && slots.is_sorted_by(|a, b| a < b), "{zone} {period}: {outputs:?}");
            let jobs = Current.command().args(["jobs", &name, "--url", url]).output().unwrap();
            assert_eq!(
                String::from_utf8_lossy(&jobs.stdout).matches(" done ").count(),
                slots.len(),
                "{jobs:?}"
            );
        }
    }
}

/// Checks that readers and permits of both versions hold a lock together, and that a writer follows them.
fn check_shares(url: &str) {
    for versions @ [first, second] in [[Last, Current], [Current, Last]] {
        for flag in ["--shared", "--at-most=2"] {
            let lock = lock(url, flag, &versions);
            let [earlier, later] = versions.map(|version| lock.hold(version, &[flag, LONG_TTL]));
            if flag != "--shared" {
                lock.assert_busy_for(first, &[flag]);
            }
            earlier.succeeds();
            lock.assert_busy(first);
            let writer = lock.wait(first, &[LONG_TTL]);
            later.succeeds();
            writer.succeeds();
            lock.take(second);
            let history = lock.history();
            let steps: Vec<_> = history.lines().filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(steps, ["begin", "begin", "end", "end", "begin", "end", "begin", "end"]);
        }
    }
}

/// Checks that two readers hold a lock together, and exclude a writer.
pub(crate) fn check_sharing(url: &str) {
    let lock = lock(url, "shared", &[]);
    let reader = lock.hold(Current, &["--shared", LONG_TTL]);
    lock.start(Current, &["--shared", "--no-wait"]).succeeds();
    lock.assert_busy(Current);
    reader.succeeds();
}

/// Checks that `second` can use the data that `first` has stored, and gets a larger token.
fn follows(url: &str, first: Version, second: Version) {
    let lock = lock(url, "follows", &[first, second]);
    for version in [first, first, first, second, second] {
        lock.take(version);
    }
    lock.check_history();
}

/// Checks that the lock is busy for `second` until `first` has released it.
fn excludes(url: &str, first: Version, second: Version) {
    let lock = lock(url, "excludes", &[first, second]);
    let holder = lock.hold(first, &[LONG_TTL]);
    lock.assert_busy(second);
    holder.succeeds();
    lock.take(second);
    lock.check_history();
}

/// Checks that `first` keeps the lock for longer than one lease while `second` waits, and then hands it over.
fn waits_through_renewals(url: &str, first: Version, second: Version) {
    let lock = lock(url, "waits", &[first, second]);
    let ttl = format!("--ttl={SHORT_TTL:?}");
    let holder = lock.hold(first, &[&ttl]);
    let waiter = lock.wait(second, &[&ttl]);
    thread::sleep(SHORT_TTL + Duration::from_secs(1));
    holder.succeeds();
    waiter.succeeds();
    lock.check_history();
}

fn mixed_queue(url: &str, first: Version, waiting: [Version; 2]) {
    let lock = lock(url, "queue", &[first, waiting[0], waiting[1]]);
    let holder = lock.hold(first, &[LONG_TTL]);
    let waiters = waiting.map(|version| lock.wait(version, &[LONG_TTL]));
    // Let the jobs of all waiters end, because some backends do not serve waiters in order.
    waiters.iter().for_each(|waiter| waiter.end_job());
    holder.succeeds();
    waiters.into_iter().for_each(|waiter| waiter.succeeds());
    lock.check_history();
}

/// Returns a lock for one check. Its name contains characters that every backend has to escape.
fn lock(url: &str, check: &str, versions: &[Version]) -> Lock {
    Lock::new(url, &format!("orders/ä {{{check}}} {versions:?}"))
}
