//! No command keeps running without its lock, whichever process is killed or stopped.

use std::{path::Path, process::Command};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Process, Redis, TestDir, is_stopped, pid_in, run_at, runs, supervisor_of, until};

/// A script that starts a child process. Both run for longer than any test waits.
const SCRIPT: &str = "echo $$ > command; sh -c 'echo $$ > child; exec sleep 600'; true";

/// Closes every descriptor that bash has inherited, as many programs do.
const CLOSE_ALL: &str =
    "for fd in /proc/self/fd/*; do fd=${fd##*/}; [ $fd -gt 2 ] && eval \"exec $fd>&-\"; done;";

#[test]
fn killing_polylock_kills_all_children_and_frees_the_lock_at_once() {
    let dir = TestDir::new();
    // The lease is far longer than the test's timeout, so the test cannot pass by waiting for it to expire.
    let mut run = dir.run(&["n", "--ttl=1h", "--", "sh", "-c", SCRIPT]);
    let (command, child) = kill_the_run(&mut run, &dir);
    until("all of it is dead", || !runs(command) && !runs(child));
    assert_eq!(Process::start(&mut dir.run(&["n", "--", "true"])).code(), Some(0));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn killing_polylock_on_redis_kills_the_command_and_keeps_the_lease() {
    let redis = Redis::start();
    // The long lease keeps the lock busy throughout the test, while the short lease expires.
    for (name, ttl, wait, code) in
        [("long", "--ttl=1h", "--no-wait", 75), ("short", "--ttl=5s", "--wait=1h", 0)]
    {
        let dir = TestDir::new();
        let at = |arguments: &[&str]| run_at(&redis.url(), &dir.path(""), arguments);
        let (command, child) = kill_the_run(&mut at(&[name, ttl, "--", "sh", "-c", SCRIPT]), &dir);
        until("all of it is dead", || !runs(command) && !runs(child));
        assert_eq!(Process::start(&mut at(&[name, wait, "--", "true"])).code(), Some(code), "{ttl}");
    }
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), ignore = "needs Linux")]
fn children_outside_the_process_group_die_before_the_lock_is_free() {
    let dir = TestDir::new();
    let script =
        format!("setsid bash -c '{CLOSE_ALL} echo $$ > child; exec sleep 30' & echo $$ > command; wait");
    let (command, child) = kill_the_run(&mut dir.run(&["n", "--ttl=1h", "--", "bash", "-c", &script]), &dir);
    assert!(dir.run(&["n", "--", "true"]).status().unwrap().success());
    assert!(!runs(command) && !runs(child));
}

/// Linux cuts this name after 15 bytes, within a character.
#[test]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), ignore = "needs Linux")]
fn a_child_whose_name_is_not_utf_8_is_stopped() {
    let dir = TestDir::new();
    std::os::unix::fs::symlink("/bin/sh", dir.path("выгрузка")).unwrap();
    let script = "setsid ./выгрузка -c 'echo $$ > child; for n in $(seq 900); do sleep 0.1; done' & wait";
    let mut run = Process::start(&mut dir.run(&["n", "--", "sh", "-c", script]));
    let child = pid_in(&dir.path("child"));
    assert!(runs(child));
    run.signal(Signal::TERM);
    assert_eq!((run.code(), runs(child)), (Some(143), false));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_command_of_a_stopped_run_is_killed_before_another_starts() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    for url in [dir.url(), redis.url()] {
        let at = |arguments: &[&str]| run_at(&url, &dir.path(""), arguments);
        let mut run = Process::start(&mut at(&["n", "--ttl=3s", "--grace=6s", "--", "sh", "-c", SCRIPT]));
        let (command, child) = (pid_in(&dir.path("command")), pid_in(&dir.path("child")));
        run.signal(Signal::STOP);
        assert!(at(&["n", "--", "true"]).status().unwrap().success());
        assert!(!runs(command) && !runs(child));
        run.signal(Signal::CONT);
        assert_eq!(run.code(), Some(79));
        std::fs::remove_file(dir.path("command")).unwrap();
        std::fs::remove_file(dir.path("child")).unwrap();
    }
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), ignore = "needs Linux")]
fn killing_the_supervisor_kills_the_command_before_the_release() {
    let dir = TestDir::new();
    let script = "setsid sh -c 'echo $$ > child; exec sleep 30' & echo $$ > command; wait";
    let mut run = Process::start(&mut dir.run(&["n", "--ttl=1h", "--", "sh", "-c", script]));
    let (command, child) = (pid_in(&dir.path("command")), pid_in(&dir.path("child")));
    kill_process(supervisor_of(run.pid()), Signal::KILL).unwrap();
    assert!(dir.run(&["n", "--", "true"]).status().unwrap().success());
    assert!(!runs(command) && !runs(child));
    assert_eq!(run.code(), Some(70));
    run.says("supervises COMMAND was killed");
}

/// The run reads `/proc` only if it has children of its own, here because a shell has started it with `exec`.
#[test]
#[cfg(all(target_os = "linux", not(polylock_portable)))]
fn a_run_that_cannot_read_proc_waits_until_it_can_kill_the_children() {
    use std::{fs, time::Duration};

    use rustix::process::{Resource, Rlimit, getrlimit, prlimit};

    use crate::support::polylock;

    let dir = TestDir::new();
    fs::write(dir.path("work"), "echo $$ > child; exec sleep 30").unwrap();
    let script = "sleep 30 & exec \"$0\" run n --ttl=1h -- \
                  sh -c 'setsid sh work & echo $PPID > supervisor; echo $$ > command; wait'";
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(polylock().get_program()).current_dir(dir.path(""));
    let mut run = Process::start(shell.env("POLYLOCK_URL", dir.url()));
    let (command, child) = (pid_in(&dir.path("command")), pid_in(&dir.path("child")));
    let limit = Rlimit { current: Some(3), maximum: getrlimit(Resource::Nofile).maximum };
    let before = prlimit(Some(run.pid()), Resource::Nofile, limit).unwrap();
    kill_process(pid_in(&dir.path("supervisor")), Signal::KILL).unwrap();
    until("COMMAND is dead", || !runs(command));
    std::thread::sleep(Duration::from_millis(300));
    assert!(run.is_running() && runs(child));
    prlimit(Some(run.pid()), Resource::Nofile, before).unwrap();
    assert_eq!(run.code(), Some(70));
    assert!(!runs(child));
}

#[test]
fn the_supervisor_ignores_other_signals() {
    let dir = TestDir::new();
    let mut run = Process::start(&mut dir.run(&["n", "--", "sh", "-c", SCRIPT]));
    let (command, child) = (pid_in(&dir.path("command")), pid_in(&dir.path("child")));
    let supervisor = supervisor_of(run.pid());
    for signal in
        [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::TSTP, Signal::ALARM, Signal::PIPE]
    {
        kill_process(supervisor, signal).unwrap();
    }
    run.signal(Signal::KILL);
    until("all of it is dead", || !runs(command) && !runs(child) && !runs(supervisor));
    assert_eq!(run.code(), Some(137));
}

/// If both `polylock run` and its supervisor are killed, the kernel kills only COMMAND itself, as the manual says.
#[test]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), ignore = "needs Linux")]
fn killing_run_and_supervisor_keeps_the_lock_until_the_lease_or_the_children_end() {
    let dir = TestDir::new();
    let script = "sh -c 'echo $$ > child; exec sleep 30' & echo $$ > command; wait";
    for (ttl, outlives) in [("--ttl=5s", true), ("--ttl=1h", false)] {
        let run = Process::start(&mut dir.run(&["n", ttl, "--", "sh", "-c", script]));
        let (command, child) = (pid_in(&dir.path("command")), pid_in(&dir.path("child")));
        // Stop both processes first, so that neither can act on the other's death. Then kill the supervisor first,
        // because the death of `polylock run` would make the kernel continue the supervisor.
        let both = [supervisor_of(run.pid()), run.pid()];
        for pid in both {
            kill_process(pid, Signal::STOP).unwrap();
            until("it is stopped", || is_stopped(pid));
        }
        for pid in both {
            kill_process(pid, Signal::KILL).unwrap();
        }
        until("COMMAND is dead", || !runs(command));
        let mut next = Process::start(&mut dir.run(&["n", "-v", "--", "true"]));
        next.says("waiting");
        assert!(runs(child), "the lock is busy for another reason");
        if !outlives {
            kill_process(child, Signal::KILL).unwrap();
        }
        assert_eq!(next.code(), Some(0));
        assert_eq!(runs(child), outlives);
        let _ = kill_process(child, Signal::KILL);
        std::fs::remove_file(dir.path("child")).unwrap();
        std::fs::remove_file(dir.path("command")).unwrap();
    }
}

/// Starts a run, waits until its command and the command's child have started, and kills `polylock run`.
fn kill_the_run(run: &mut Command, dir: &TestDir) -> (Pid, Pid) {
    let mut run = Process::start(run);
    let pid = |name: &str| pid_in(Path::new(&dir.path(name)));
    let pids = (pid("command"), pid("child"));
    run.signal(Signal::KILL);
    assert_eq!(run.code(), Some(137));
    pids
}
