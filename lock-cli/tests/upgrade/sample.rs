//! Samples of what the releases have stored. `samples/README.md` says what they contain.

use std::{fs, path::Path};

use polylock::blocking::GuardExt;
use serde_json::{Value, json};

use crate::{lock::Lock, managed_jobs, version::Version::Current};

/// The releases whose samples have every kind of job, and a record, on every backend that can store them.
pub(crate) const COMPLETE: [&str; 2] = ["0.1.7", "0.1.10"];

/// The lock that was taken and released.
pub(crate) const FREE: &str = "orders/42";
/// The lock that is held.
pub(crate) const HELD: &str = "backup";
/// The lock of the job `--once v1`, if the release has such jobs.
const JOB: &str = "report";
/// The lock that two readers hold, if the release has shared locks.
pub(crate) const READ: &str = "catalog";
/// The semaphore of which one of two permits is held.
pub(crate) const POOL: &str = "pool";

#[derive(Debug)]
pub(crate) struct Sample {
    text: String,
}

impl Sample {
    /// Reads a file of the folder `samples`.
    pub(crate) fn read(file: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/upgrade/samples").join(file);
        Self { text: fs::read_to_string(path).unwrap() }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the fields of each line, skipping comments.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Vec<&str>> {
        self.text.lines().filter(|line| !line.starts_with("--")).map(|line| line.split('\t').collect())
    }

    /// Returns the last token that the release gave out for this lock.
    pub(crate) fn token(&self, name: &str) -> u64 {
        let comment = format!("-- last token of {name}: ");
        self.text.lines().find_map(|line| line.strip_prefix(&comment)).unwrap().parse().unwrap()
    }

    /// Returns the largest token of the locks `FREE`, `HELD` and `JOB`.
    pub(crate) fn largest_token(&self) -> u64 {
        [FREE, HELD, JOB].map(|name| self.token(name)).into_iter().max().unwrap()
    }

    /// Checks that the held lock is busy until `end_lease` is called, and that the tokens of all locks grow.
    pub(crate) fn check_locks(&self, url: &str, end_lease: impl FnOnce()) {
        Lock::new(url, HELD).assert_busy(Current);
        end_lease();
        for name in [FREE, HELD] {
            self.check_token(url, name);
        }
    }

    /// Checks that the readers and the permit count until `end_leases` is called, and that their tokens grow.
    pub(crate) fn check_shares(&self, url: &str, end_leases: impl FnOnce()) {
        let status = &Current.json(url, &["status", READ])[0];
        assert_eq!(column(&status["holders"], "label"), json!(["web-1", "web-2"]));
        let (read, pool) = (Lock::new(url, READ), Lock::new(url, POOL));
        read.start(Current, &["--shared", "--no-wait"]).succeeds();
        read.assert_busy(Current);
        let second = pool.hold(Current, &["--at-most=2", "--ttl=2m"]);
        pool.assert_busy_for(Current, &["--at-most=2"]);
        second.succeeds();
        end_leases();
        for name in [READ, POOL] {
            self.check_token(url, name);
        }
    }

    /// Checks that the lock is free, and that its next tokens are larger than the release's.
    pub(crate) fn check_token(&self, url: &str, name: &str) {
        let lock = Lock::new(url, name);
        lock.take(Current);
        lock.take(Current);
        let (last, next) = (self.token(name), lock.check_history()[0]);
        assert!(next > last, "{name} has the token {next} after {last}");
    }
}

/// Checks the list of jobs of a sample, and their runs.
pub(crate) fn check_history(url: &str) {
    let jobs = Value::from(Current.json(url, &["jobs"]));
    assert_eq!(column(&jobs, "name"), json!([JOB, "yearly"]));
    assert_eq!(column(&jobs, "schedule"), json!([null, "@yearly"]));
    assert_eq!(jobs[0]["last_done"]["by"], "web-1");
    assert_eq!(column(&jobs[0]["runs"], "result"), json!(["done", "failed"]));
    assert_eq!(column(&jobs[0]["runs"], "exit_code"), json!([0, 3]));
    assert_eq!(column(&jobs[0]["runs"], "attempt"), json!([2, 1]));
    assert_eq!(column(&jobs[0]["runs"], "key"), json!(["v1", "v1"]));
    // These timestamps are the beginnings of 2026, 2027 and 2028.
    let times = json!([column(&jobs[1]["runs"], "slot"), jobs[1]["next"]["at"]]);
    assert!(
        [json!([[1_767_225_600], 1_798_761_600]), json!([[1_798_761_600], 1_830_297_600])].contains(&times)
    );
}

/// Checks the jobs, the pauses and the record of a [complete](COMPLETE) sample.
pub(crate) fn check_records(url: &str) {
    check_history(url);
    check_job(url);
    managed_jobs::check_sample(url);
    let daily = &Current.json(url, &["jobs", "daily"])[0];
    assert_eq!(
        (column(&daily["runs"], "result"), &daily["last_done"]["by"]),
        (json!(["done"]), &json!("web-1"))
    );

    let separator = if url.contains('?') { '&' } else { '?' };
    let locks = polylock::blocking::connect(&format!("{url}{separator}request_timeout=1m")).unwrap();
    let cursor = locks.lock("cursor").unwrap();
    let record = cursor.read_record().unwrap().expect("the record is gone");
    assert_eq!(record.value, b"first");
    cursor.acquire().unwrap().blocking_replace_record(record.version, "second").unwrap();
}

/// Restores the newlines of a field in a sample of Redis, etcd or ZooKeeper.
pub(crate) fn unescaped(field: &str) -> String {
    field.replace("\\n", "\n")
}

/// Returns the value of `field` from each object of an array.
pub(crate) fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// Checks that the job of a sample stays done, and that the same lock still runs a job with another key.
pub(crate) fn check_job(url: &str) {
    let lock = Lock::new(url, JOB);
    lock.assert_done(Current, &["--once", "v1"]);
    lock.start(Current, &["--once", "v2"]).succeeds();
}
