//! What the command prints fits a terminal of 80 columns, and a pipe gets one line for each record.

use std::{fs::File, io::Read};

use rustix::{
    fs::{Mode, OFlags},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{Winsize, tcsetwinsize},
};

use crate::support::{Process, Redis, TestDir, polylock, run_at, text, until};

const JOB: &str = "nightly-database-backup";
const POD: &str = "backup-7d9f8c6b5d-x2k9p:1";

/// Runs polylock at a terminal of 80 columns, checks that its standard output fits, and returns that output.
fn at_terminal(url: &str, arguments: &[&str]) -> String {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    rustix::io::fcntl_setfd(&terminal, rustix::io::FdFlags::CLOEXEC).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    tcsetwinsize(&terminal, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let line = rustix::fs::open(ptsname(&terminal, Vec::new()).unwrap(), flags, Mode::empty()).unwrap();
    let variables = [("POLYLOCK_URL", url), ("NO_COLOR", "1")];
    let mut process = Process::at(polylock().args(arguments).envs(variables).stdout(line));
    let mut shown = Vec::new();
    // The read fails once the process has exited.
    let _ = File::from(terminal).read_to_end(&mut shown);
    assert_eq!(process.code(), Some(0), "{arguments:?}");
    fitting(text(&shown).replace('\r', ""))
}

fn in_pipe(url: &str, arguments: &[&str]) -> String {
    let output = polylock().args(arguments).env("POLYLOCK_URL", url).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout).into()
}

fn fitting(shown: String) -> String {
    assert!(!shown.is_empty() && shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
    shown
}

#[test]
fn every_help_page_fits_the_screen() {
    let overview = fitting(in_pipe("", &["--help"]));
    let listed = overview.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    let commands: Vec<_> = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert!(commands.contains(&"run"), "{overview}");
    for command in commands.into_iter().filter(|command| !["", "help"].contains(command)) {
        for flag in ["-h", "--help"] {
            fitting(in_pipe("", &[command, flag]));
        }
    }
}

#[test]
fn the_help_of_run_groups_its_options_and_indents_the_exit_codes() {
    let help = at_terminal("", &["run", "--help"]);
    for (option, heading) in [
        ("--schedule <", "Run once:"),
        ("--at-most <", "Run several at a time:"),
        ("--url <", "Server:"),
        ("--ttl <", "Hold the lock:"),
        ("--no-wait\n", "Wait for the lock:"),
        ("<COMMAND>...\n          The", "Arguments:"),
    ] {
        let mut above = help[..help.find(option).unwrap()].lines();
        assert_eq!(above.rfind(|line| line.starts_with(char::is_uppercase)), Some(heading), "{help}");
    }
    let codes = help.lines().skip_while(|line| !line.starts_with("Exit codes")).skip(1);
    let mut codes = codes.take_while(|line| !line.is_empty()).map(|line| line[..9].trim());
    assert!(codes.clone().any(str::is_empty), "{help}");
    assert!(codes.all(|code| code.is_empty() || code.starts_with(char::is_numeric)), "{help}");
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn guarantees_and_check_fit_the_screen() {
    let redis = Redis::start();
    fitting(in_pipe("", &["guarantees"]));
    let words = |shown: String| shown.split_whitespace().map(String::from).collect::<Vec<_>>();
    let arguments = ["guarantees", &redis.url()];
    assert_eq!(words(at_terminal("", &arguments)), words(in_pipe("", &arguments)));
    let url = format!("{}?ttl=1m&request_timeout=30s", redis.url());
    assert!(at_terminal(&url, &["check"]).contains("not guaranteed: "));
}

#[test]
fn jobs_and_status_fit_a_terminal_and_keep_their_lines_in_a_pipe() {
    let dir = TestDir::new();
    let url = dir.url();
    let job = |script| {
        let words = [JOB, "--once=2026-12-17T14:00:00Z", "--attempts=3", "--label", POD, "sh", "-c", script];
        Process::start(&mut run_at(&url, &dir.path(""), &words))
    };
    assert_eq!(job("exit 1").code(), Some(1));
    let fits = |arguments: &[&str], first: &str| {
        let (shown, piped) = (at_terminal(&url, arguments), in_pipe(&url, arguments));
        assert!(shown.contains(first) && shown.contains(POD), "{shown}");
        assert!(piped.lines().any(|line| line.starts_with(first) && line.contains(POD)), "{piped}");
    };
    fits(&["jobs"], JOB);
    fits(&["jobs", JOB], "2026-12-17T14:00:00Z");
    let _running = job("touch started; exec sleep 600");
    until("the job runs", || dir.path("started").exists());
    fits(&["status"], JOB);
}

#[test]
fn a_table_aligns_wide_characters_and_escapes_a_change_of_direction() {
    let dir = TestDir::new();
    for name in ["報告書の送信", "a\u{202e}bc"] {
        assert!(dir.run(&[name, "--once=v1", "true"]).status().unwrap().success());
    }
    let shown = in_pipe(&dir.url(), &["jobs"]);
    assert!(shown.contains("\na\\u{202e}bc   done") && shown.contains("\n報告書の送信  done"), "{shown}");
}

#[test]
fn an_error_shortens_oversized_input() {
    let (dir, long) = (TestDir::new(), "long ".repeat(20_000));
    let url = format!("{}?ttl={long}", dir.url());
    for flags in [["--ttl", &long], ["--label", &long], ["--schedule", &long], ["--url", &url]] {
        let output = polylock()
            .args(["run", "n"])
            .args(flags)
            .arg("true")
            .env("POLYLOCK_URL", dir.url())
            .output()
            .unwrap();
        assert!(
            output.status.code() == Some(64) && output.stderr.len() < 2000,
            "{}: {}",
            flags[0],
            output.stderr.len()
        );
    }
}

#[test]
fn an_unknown_flag_gets_a_tip_only_if_that_tip_works() {
    for (line, has_tip) in [
        ("run -n n -c ls", true),
        ("run n --command ls", true),
        ("run n --typo ls", false),
        ("jobs -c", false),
    ] {
        let (code, said) = crate::jobs::ask("", &line.split(' ').collect::<Vec<_>>());
        assert_eq!((code, said.matches("tip:").count()), (64, has_tip.into()), "{said}");
        assert_eq!(said.contains("-- sh -c"), has_tip, "{said}");
    }
}
