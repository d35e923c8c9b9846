//! The metrics show the runs that failed or did not happen.

use std::collections::BTreeSet;

use jiff::{Timestamp, ToSpan};

use super::*;
use crate::{jobs::ask, support::eventually};

const MISSED: &str = "last_missed_timestamp_seconds";

/// Returns a metric of the job `n`.
fn metric(dir: &TestDir, name: &str) -> Option<i64> {
    let prefix = format!("polylock_job_{name}{{name=\"n\"}} ");
    ask(&dir.url(), &["jobs", "--prometheus"])
        .1
        .lines()
        .find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

#[test]
fn an_overlapping_run_counts_as_a_success_only_when_it_has_ended() {
    let dir = TestDir::new();
    let crontab = "# name: n\n* * * * * * mkdir first && exit 1; echo began; sleep 600";
    let replica = serve(&dir, crontab, &["--overlap"]);
    wait_for(&dir, "err", "COMMAND exited with 1");
    wait_for(&dir, "out", "began");
    replica.signal(Signal::TERM);
    wait_for(&dir, "err", "is still running");
    until("the failure shows", || metric(&dir, "last_run_success") == Some(0));
    assert!(metric(&dir, "runs_without_result") >= Some(1));
}

#[test]
fn a_run_that_catch_up_drops_shows_as_missed() {
    let dir = TestDir::new();
    // The first replica must stop before the scheduled time. If the machine is too slow for that, retry with a later
    // time.
    let mut seconds = 1_i64;
    let (due, schedule) = eventually("the job waits for its time", || {
        let _ = fs::remove_dir_all(dir.path("locks"));
        seconds *= 2;
        let due = Timestamp::now() + seconds.seconds();
        let schedule = due.strftime("%S %M %H * * *").to_string();
        let mut replica = serve(&dir, &format!("CRON_TZ=UTC\n# name: n\n{schedule} true"), &[]);
        until("the job is known", || metric(&dir, "paused").is_some());
        replica.signal(Signal::TERM);
        replica.code();
        (metric(&dir, "next_timestamp_seconds") == Some(due.as_second())).then_some((due, schedule))
    });
    assert_eq!(metric(&dir, MISSED), None);
    until("the limit has passed", || Timestamp::now().as_second() > due.as_second());
    let _replica = start(cron(&dir.url(), &dir).arg("--catch-up=1s"), &dir);
    wait_for(&dir, "err", "it is more than 1s late");
    assert_eq!(metric(&dir, MISSED), Some(due.as_second()));
    assert!(ask(&dir.url(), &["jobs", "n"]).1.contains("; last missed: "));
    assert_eq!(
        ask(&dir.url(), &["run", "n", "--schedule", &schedule, "--time-zone=UTC", "--again", "true"]).0,
        0
    );
    assert_eq!(metric(&dir, MISSED), None);
}

#[test]
fn a_gap_between_two_runs_shows_as_missed_unless_the_job_was_paused() {
    let (unpaused, paused) = (TestDir::new(), TestDir::new());
    let run = |dir: &TestDir| assert_eq!(ask(&dir.url(), &["run", "n", "--once-per=1s", "true"]).0, 0);
    run(&unpaused);
    run(&paused);
    assert_eq!(ask(&paused.url(), &["pause", "n"]).0, 0);
    let next = metric(&unpaused, "next_timestamp_seconds").unwrap();
    let resumed = Timestamp::now().as_second() + 3;
    until("a time has passed", || Timestamp::now().as_second() >= resumed);
    assert_eq!(ask(&paused.url(), &["resume", "n"]).0, 0);
    run(&paused);
    run(&unpaused);
    assert!(metric(&unpaused, MISSED) >= Some(next));
    assert!(metric(&paused, MISSED).is_none_or(|missed| missed > resumed));
}

#[test]
fn a_replica_exports_its_unlisted_jobs_and_an_edit_that_it_has_not_loaded() {
    let dir = TestDir::new();
    let replica = serve(&dir, "# name: n\n@yearly true", &["--listen=127.0.0.1:0"]);
    let scrape = |line: &str| {
        eventually(line, || {
            Some(http::get(&http::address(&dir), "/metrics")?.1).filter(|text| text.contains(line))
        })
    };
    until("the job is listed", || metric(&dir, "paused").is_some());
    assert_eq!(ask(&dir.url(), &["forget", "n"]).0, 0);
    fs::write(dir.path("crontab"), "# name: n\n@yearly false").unwrap();
    assert!(scrape("\npolylock_cron_file_changed 1\n").contains("polylock_job_paused{name=\"n\"} 0"));
    replica.signal(Signal::HUP);
    scrape("\npolylock_cron_file_changed 0\n");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_exports_of_different_namespaces_share_no_series_and_show_no_password() {
    let redis = Redis::start_with(Some("s3cr3t"));
    let url = redis.url().replace("//", "//:s3cr3t@");
    let mut series = BTreeSet::new();
    for namespace in ["/1", "/2", "/2?prefix=a", "/2?prefix=b"] {
        let (code, text) = ask(&format!("{url}{namespace}"), &["jobs", "--prometheus"]);
        assert!(code == 0 && !text.contains("s3cr3t"), "{text}");
        let samples = text.lines().filter(|line| line.starts_with("polylock_"));
        series.extend(samples.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()));
    }
    assert_eq!(series.len(), 4 * 2, "{series:#?}");
}

#[test]
fn a_job_that_was_reset_keeps_its_next_time() {
    let dir = TestDir::new();
    assert_eq!(ask(&dir.url(), &["run", "n", "--schedule=0 0 29 2 *", "true"]).0, 0);
    let next = metric(&dir, "next_timestamp_seconds").unwrap();
    assert_eq!(ask(&dir.url(), &["reset", "n"]).0, 0);
    assert_eq!(metric(&dir, "next_timestamp_seconds"), Some(next));
    assert_eq!(ask(&dir.url(), &["pause", "n"]).0, 0);
    assert_eq!(metric(&dir, "next_timestamp_seconds"), None);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_job_that_was_reset_after_a_wrong_clock_is_due_after_its_last_real_run() {
    let redis = Redis::start();
    assert_eq!(ask(&redis.url(), &["run", "n", "--once-per=1h", "true"]).0, 0);
    let ahead = (Timestamp::now() + 1000.hours()).as_millisecond();
    let runs = [ahead, 3_600_000].map(|at| format!(r"\nrun {at} 5 done 1 1 a:1 {at}")).concat();
    let history = format!(r"polylock-runs 1\nstate done\nsince 0\nnext {ahead}\nrule every 1h{runs}");
    assert!(redis.ask(&format!("SET polylock:{{n}}:record:runs \"1:1.1:{history}\" XX")).starts_with("+OK"));
    assert_eq!(ask(&redis.url(), &["reset", "n"]).0, 0);
    let text = ask(&redis.url(), &["jobs", "--prometheus"]).1;
    assert!(text.contains("polylock_job_next_timestamp_seconds{name=\"n\"} 7200\n"), "{text}");
}
