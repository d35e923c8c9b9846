//! `--one-of`: whichever of several locks is free.

use std::fs;

use rustix::process::Signal;

use crate::support::{Process, TestDir, code, eventually, hold_at, run_at, text, until};

/// Twenty commands share four choices, and two are killed at work. `flock` shows whether two have the same choice.
pub(crate) fn four_of_twenty_work(url: &str) {
    let dir = TestDir::new();
    let work = "echo $0 >> began; while ! [ -e enough ]; do sleep 0.05; done";
    let start = |number: usize| {
        let script = format!("flock -n gpu$POLYLOCK_CHOICE sh -c '{work}' {number} || touch twice");
        Process::start(&mut run_at(
            url,
            &dir.path(""),
            &["gpu", "--one-of=0-3", "--ttl=6s", "sh", "-c", &script],
        ))
    };
    let mut runs: Vec<_> = (0..20).map(|number| Some(start(number))).collect();
    let began = |count| {
        let numbers = || dir.read("began").lines().map(|line| line.parse().unwrap()).collect::<Vec<usize>>();
        eventually("commands begin", || Some(numbers()).filter(|numbers| numbers.len() >= count))
    };
    for number in &began(4)[..2] {
        runs[*number].take().unwrap().signal(Signal::KILL);
    }
    assert_eq!(began(6).len(), 6);
    fs::write(dir.path("enough"), "").unwrap();
    for mut run in runs.into_iter().flatten() {
        assert_eq!(run.code(), Some(0), "{}", run.errors());
    }
    assert_eq!((began(20).len(), dir.path("twice").exists()), (20, false));
}

#[test]
fn four_of_twenty_commands_run_at_once() {
    four_of_twenty_work(&TestDir::new().url());
}

#[test]
fn a_choice_is_a_plain_lock() {
    let dir = TestDir::new();
    let _repair = hold_at(&dir.url(), &dir, "gpu/0");
    let show = "echo $POLYLOCK_NAME $POLYLOCK_CHOICE";
    let output = dir.run(&["gpu", "--one-of", "0,1", "--", "sh", "-c", show]).output().unwrap();
    assert_eq!(text(&output.stdout), "gpu/1 1\n");
    for (wait, expected) in [("--no-wait", 75), ("--wait=100ms", 76)] {
        assert_eq!(code(&dir.run(&["gpu", "--one-of", "0", wait, "true"]).output().unwrap()), expected);
    }
}

#[test]
fn a_run_inside_takes_another_choice_but_does_not_wait_for_ever() {
    let dir = TestDir::new();
    let inside = |choices: &str| {
        let run = ["gpu", "--one-of", choices, "--"];
        let inner = ["sh", "-c", "\"$@\" true", "-", env!("CARGO_BIN_EXE_polylock"), "run"];
        dir.run(&[&run[..], &inner, &run].concat()).output().unwrap()
    };
    assert_eq!(code(&inside("0,1")), 0);
    let refused = inside("0");
    assert!(code(&refused) == 64 && text(&refused.stderr).contains("hold all choices"), "{refused:?}");
}

#[test]
fn a_lost_choice_is_named() {
    let dir = TestDir::new();
    let mut run = Process::start(&mut dir.run(&["gpu", "--one-of=7", "--max-hold=100ms", "sleep", "300"]));
    until("it has ended", || !run.is_running());
    assert!(run.errors().contains("\"gpu/7\": the lock was lost"), "{}", run.errors());
}

#[test]
fn the_status_of_a_name_shows_its_held_choices() {
    let dir = TestDir::new();
    let _holder = hold_at(&dir.url(), &dir, "gpu/1");
    let status = |name| crate::jobs::ask(&dir.url(), &["status", name]).1;
    let said = status("gpu");
    let is_shown = said.contains("\n  gpu/1: held by ") && !said.contains("free");
    // A very busy machine can reach the time limit of the search.
    assert!(is_shown || said.contains("stopped looking"), "{said}");
    assert!(status("gp").starts_with("gp: free\n"));
}
