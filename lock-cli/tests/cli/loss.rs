//! A lost lock ends COMMAND before anyone else can hold it.

use std::{
    fs,
    process::Stdio,
    time::{Duration, Instant},
};

use lock_conformance::ServerAction;
use rustix::process::{Signal, kill_process};

use crate::support::{Process, Redis, TestDir, pid_in, polylock, run_at, runs, supervisor_of, text, until};

const TTL: Duration = Duration::from_millis(1200);
/// COMMAND is killed a quarter of the grace before the lock expires, which is longer than a busy machine stalls.
const GRACE: Duration = Duration::from_secs(8);
const TERMS: [&str; 3] = ["n", "--ttl=1200ms", "--grace=8s"];

/// A script that logs TERM and keeps running, with a child that ignores TERM.
const STUBBORN: &str = "trap 'echo TERM >> got' TERM; echo $$ > pid; \
                        sh -c 'trap \"\" TERM; echo $$ > child; while :; do sleep 0.05; done' & \
                        while :; do sleep 0.05; done";

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_lock_whose_key_is_gone_ends_command_within_the_grace() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = start(&redis, &dir, STUBBORN);
    let (command, child) = (pid_in(&dir.path("pid")), pid_in(&dir.path("child")));
    let start = Instant::now();
    redis.ask("FLUSHALL");
    until("all of it is dead", || !run.is_running() || !runs(command) && !runs(child));
    // The next renewal detects the loss, within a third of the ttl.
    assert!(start.elapsed() < TTL / 3 + GRACE, "{:?}", start.elapsed());
    assert!(!runs(command) && !runs(child));
    assert_eq!(run.code(), Some(79));
    assert_eq!(dir.read("got"), "TERM\n");
    run.says("was lost: the server no longer has it");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_server_that_hangs_past_the_lease_ends_command_before_the_lock_can_pass_on() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = start(&redis, &dir, STUBBORN);
    let (command, child) = (pid_in(&dir.path("pid")), pid_in(&dir.path("child")));
    let key = polylock().args(["key", "n", "--url", &redis.url()]).output().unwrap().stdout;
    // PTTL returns the remaining time, which is negative if the key does not exist.
    let look = || redis.ask(&format!("PTTL {}", text(&key).trim()));
    let left = look();
    assert!(!left.starts_with(":-"), "{left}");
    let start = Instant::now();
    redis.act(ServerAction::Stop);
    until("the group is dead", || !runs(command) && !runs(child));
    let dead = start.elapsed();
    redis.act(ServerAction::Continue);
    // Ask the server whether the key has expired. A missing key proves nothing, because the run may have released the
    // lock.
    look();
    let statistics = redis.ask("INFO stats");
    assert!(statistics.contains("\nexpired_keys:0\r"), "the lock was free after {dead:?}: {statistics}");
    assert_eq!(dir.read("got"), "TERM\n");
    assert!(dead > TTL / 2, "the last renewal was a third of the ttl ago at the most: {dead:?}");
    assert_eq!(run.code(), Some(79));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_error_of_the_failed_renewals_is_shown_with_the_loss() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let arguments = ["n", "--ttl=6s", "--", "sh", "-c", "echo $$ > pid; exec sleep 600"];
    let mut run = Process::start(&mut run_at(&redis.url(), &dir.path(""), &arguments));
    pid_in(&dir.path("pid"));
    redis.ask("CONFIG SET min-replicas-to-write 1");
    assert_eq!(run.code(), Some(79));
    run.says("was lost: no renewal was confirmed");
    let said = run.errors();
    assert!(said.starts_with("polylock: renewing \"n\": ") && said.contains("replicas"), "{said}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_command_gets_the_grace_after_a_loss_and_the_exit_code_says_lost() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let script =
        "trap 'sleep 0.1; echo tidied > got; exit 0' TERM; echo $$ > pid; while :; do sleep 0.01; done";
    let mut run = start(&redis, &dir, script);
    pid_in(&dir.path("pid"));
    redis.ask("FLUSHALL");
    assert_eq!(run.code(), Some(79));
    assert_eq!(dir.read("got"), "tidied\n");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_loss_ends_command_while_its_supervisor_is_stopped() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let mut run = start(&redis, &dir, STUBBORN);
    let (command, child) = (pid_in(&dir.path("pid")), pid_in(&dir.path("child")));
    kill_process(supervisor_of(run.pid()), Signal::STOP).unwrap();
    redis.ask("FLUSHALL");
    assert_eq!(run.code(), Some(79));
    assert!(!runs(command) && !runs(child));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_loss_found_at_the_release_replaces_only_the_exit_code_0() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    for (own, expected) in [("0", 79), ("3", 3)] {
        let script = format!("touch held; while ! [ -e gone ]; do sleep 0.01; done; exit {own}");
        let arguments = ["n", "--ttl=1h", "--", "sh", "-c", &script];
        let mut run = Process::start(&mut run_at(&redis.url(), &dir.path(""), &arguments));
        until("the lock is held", || dir.path("held").exists());
        // Unlike a flush, this goes unnoticed until the release.
        assert!(redis.ask("DEL polylock:{n}").starts_with(":1"));
        fs::write(dir.path("gone"), "").unwrap();
        assert_eq!(run.code(), Some(expected));
        run.says("was lost");
        fs::remove_file(dir.path("gone")).unwrap();
        fs::remove_file(dir.path("held")).unwrap();
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_lock_is_held_through_many_leases_while_its_server_answers() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let runs = [redis.url(), dir.url()].map(|url| {
        let mut run = polylock();
        run.args(["run", "n", "--ttl=5s", "--url", &url, "--", "sh", "-c", "sleep 11; echo whole"]);
        run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for run in runs {
        let output = run.wait_with_output().unwrap();
        assert_eq!((text(&output.stdout), text(&output.stderr)), ("whole\n", ""));
        assert!(output.status.success());
    }
}

#[test]
fn reaching_max_hold_ends_command() {
    let dir = TestDir::new();
    let output = dir.run(&["n", "--max-hold=200ms", "--", "sleep", "30"]).output().unwrap();
    assert_eq!(output.status.code(), Some(79));
    assert!(text(&output.stderr).contains("as `max_hold` allows"), "{output:?}");
}

fn start(redis: &Redis, dir: &TestDir, script: &str) -> Process {
    let arguments = [&TERMS[..], &["--", "sh", "-c", script]].concat();
    Process::start(&mut run_at(&redis.url(), &dir.path(""), &arguments))
}
