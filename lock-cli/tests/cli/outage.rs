//! The server is unavailable when `polylock run` starts, or when COMMAND ends.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use lock_conformance::ServerAction;
use rustix::process::Signal;

use crate::{
    jobs::ask,
    support::{Process, Redis, TestDir, code, free_port, run_at, until},
};

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_run_with_a_timeout_waits_for_the_server() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    redis.act(ServerAction::Kill);
    let arguments = ["n", "-v", "--wait=1h", "--", "sh", "-c", "exit 3"];
    let mut run = Process::start(&mut run_at(&redis.url(), &dir.path(""), &arguments));
    run.says("the server cannot be reached; trying again");
    redis.act(ServerAction::Start);
    assert_eq!(run.code(), Some(3));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_run_that_does_not_wait_for_its_lock_sits_out_a_quarantine() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let run = |flags: &[&str]| {
        let arguments = [&["n", "--no-wait", "--ttl=3s"], flags, &["--", "sh", "-c", "exit 3"]].concat();
        let output =
            run_at(&(redis.url() + "?request_timeout=10s"), &dir.path(""), &arguments).output().unwrap();
        (code(&output), String::from_utf8_lossy(&output.stderr).contains("quarantine"))
    };
    assert_eq!(run(&[]), (3, false));
    for flags in [&[][..], &["--once=v1", "--unlisted"], &["--one-of=a,b"]] {
        redis.ask(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
        redis.ask("REPLICAOF NO ONE");
        assert_eq!(run(flags), (3, true), "{flags:?}");
    }
    assert!(!redis.ask("KEYS *").contains("polylock.jobs"), "the job is listed");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_lock_is_released_when_the_server_is_back() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = end_command_during_an_outage(&dir, &redis, "300ms", &[], 3);
    run.says("could not release");
    // The outage is much longer than the timeout of a request.
    thread::sleep(Duration::from_secs(3));
    redis.ask("REPLICAOF NO ONE");
    assert_eq!(run.code(), Some(3));
    let url = redis.url() + "?accept=failover";
    let next = run_at(&url, &dir.path(""), &["n", "--no-wait", "--", "true"]).output().unwrap();
    assert_eq!(code(&next), 0, "{}", run.errors());
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_failed_job_is_listed_even_if_its_first_release_fails() {
    end_a_job_while_the_list_is_busy(3, 3, |dir, redis| {
        // The history can still be written, because only a release deletes a key.
        redis.ask("ACL SETUSER default -del");
        end_command(dir);
        until("the release is refused", || redis.ask("ACL LOG").contains("del"));
        redis.ask("ACL SETUSER default +del");
    });
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_job_is_listed_even_if_its_lock_is_lost() {
    end_a_job_while_the_list_is_busy(0, 79, |dir, redis| {
        assert!(redis.ask("DEL polylock:{n}").starts_with(":1"));
        end_command(dir);
        until("the loss is recorded", || ask(&redis.url(), &["jobs", "n"]).1.contains("lost"));
    });
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_signal_ends_the_retries_and_the_code_of_command_is_kept() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = end_command_during_an_outage(&dir, &redis, "300ms", &[], 3);
    run.says("could not release");
    run.signal(Signal::TERM);
    assert_eq!(run.code(), Some(3));
    run.says("polylock: could not release \"n\"");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_signal_during_the_first_release_keeps_the_code_of_command_too() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = end_command_during_an_outage(&dir, &redis, "3s", &[], 3);
    until("the release is refused", || redis.ask("INFO errorstats").contains("READONLY"));
    let since = Instant::now();
    run.signal(Signal::TERM);
    assert_eq!(run.code(), Some(3));
    // Check that the client is closed only once. Each close takes one second plus one request timeout.
    assert!(since.elapsed() < Duration::from_secs(2 * (1 + 3)), "{:?}", since.elapsed());
    run.says("polylock: could not release \"n\"");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_signal_during_the_release_does_not_hide_a_loss() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let url = format!("{}?ttl=1h&request_timeout=1m", redis.url());
    let mut run = start_command(&dir, &url, &[], 0);
    // Unlike a flush, this goes unnoticed until the release.
    assert!(redis.ask("DEL polylock:{n}").starts_with(":1"));
    redis.ask("CLIENT PAUSE 60000 WRITE");
    end_command_and_wait(&dir, &run);
    until("the release waits", || redis.ask("INFO clients").contains("blocked_clients:1"));
    let since = Instant::now();
    run.signal(Signal::TERM);
    redis.ask("CLIENT UNPAUSE");
    let (code, errors) = (run.code(), run.errors());
    // On a busy machine, the answer to the release may come too late for polylock to report the loss.
    let is_late = since.elapsed() >= Duration::from_secs(1) && errors.contains("could not release");
    assert!(code == Some(79) || is_late, "{code:?}: {errors}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_signal_before_a_success_is_recorded_is_reported() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = end_command_during_an_outage(&dir, &redis, "300ms", &["--once=v1"], 0);
    until("the record is refused", || redis.ask("INFO errorstats").contains("READONLY"));
    run.signal(Signal::TERM);
    assert_eq!(run.code(), Some(143));
    run.says("COMMAND succeeded, but it may run again");
}

/// Lets COMMAND exit with `code` while the server refuses all writes.
fn end_command_during_an_outage(
    dir: &TestDir,
    redis: &Redis,
    request_timeout: &str,
    options: &[&str],
    code: u8,
) -> Process {
    let url = format!("{}?ttl=1h&request_timeout={request_timeout}", redis.url());
    let run = start_command(dir, &url, options, code);
    // A replica keeps its data and refuses all writes, as in a failover.
    redis.ask(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    end_command_and_wait(dir, &run);
    run
}

/// Lets `end` finish a new job that could not be listed yet. Then frees the list, and checks that the job is in it.
fn end_a_job_while_the_list_is_busy(code: u8, expected_code: i32, end: impl FnOnce(&TestDir, &Redis)) {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let url = redis.url() + "?ttl=1h";
    let arguments = ["polylock.jobs", "--", "sh", "-c", "touch busy; exec sleep 600"];
    let mut list = Process::start(&mut run_at(&url, &dir.path(""), &arguments));
    until("the list is busy", || dir.path("busy").exists());
    let mut run = start_command(&dir, &url, &["--once=v1"], code);
    end(&dir, &redis);
    list.signal(Signal::TERM);
    assert_eq!((list.code(), run.code()), (Some(143), Some(expected_code)));
    let (_, jobs) = ask(&url, &["jobs", "--json"]);
    assert!(jobs.contains(r#""name":"n""#), "{jobs}{}", run.errors());
}

/// Starts a COMMAND that holds the lock `n` until [`end_command`] makes it exit with `code`.
fn start_command(dir: &TestDir, url: &str, options: &[&str], code: u8) -> Process {
    let script = format!("touch held; while ! [ -e enough ]; do sleep 0.01; done; exit {code}");
    let arguments = [&["n", "-v"], options, &["--", "sh", "-c", &script]].concat();
    let run = Process::start(&mut run_at(url, &dir.path(""), &arguments));
    until("the lock is held", || dir.path("held").exists());
    run
}

fn end_command(dir: &TestDir) {
    fs::write(dir.path("enough"), "").unwrap();
}

/// Also waits until polylock has seen the exit, so that a signal no longer interrupts the run. A write that reaches the
/// server does not prove that, because the client also writes in the background.
fn end_command_and_wait(dir: &TestDir, run: &Process) {
    end_command(dir);
    run.says("run ended");
}
