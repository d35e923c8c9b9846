//! What users learn about a line that fails.

use super::*;
use crate::jobs::ask;

#[test]
fn a_replica_that_repeats_a_failed_line_names_the_flag_that_prevents_it() {
    let (dir, leap_day) = (TestDir::new(), "0 0 29 2 *");
    assert_eq!(ask(&dir.url(), &["run", "n", "--schedule", leap_day, "false"]).0, 1);
    let crontab = format!("# name: n\n{leap_day} echo sent | grep -v sent");
    let _once = serve(&dir, &crontab, &["--attempts=1"]);
    wait_for(&dir, "err", "its attempts (1) are used up");
    assert!(dir.read("err").contains("the job is not retried for "));
    assert!(!dir.read("err").contains("--attempts"));
    let _by_default = serve(&dir, &crontab, &[]);
    wait_for(&dir, "err", "add --attempts 1");
    assert_eq!(runs(&dir.url(), "n").len(), 2);
}

#[test]
fn a_missing_home_is_named() {
    let dir = TestDir::new();
    let _replica = serve(&dir, "HOME=/no/such/home\n* * * * * * true", &[]);
    wait_for(&dir, "err", "cannot enter /no/such/home");
}

#[test]
fn the_hook_gets_the_result_and_the_end_of_the_output_of_failed_runs_only() {
    let dir = TestDir::new();
    let crontab = "MAILTO=ops
        # name: bad
        * * * * * * printf '%020000d\\n' 0; echo $POLYLOCK_SLOT; exit 3
        # name: good
        * * * * * * echo fine";
    let hook = r#"cat > $$; [ "$(tail -n 1 $$)" = $POLYLOCK_SLOT ] &&
        echo $POLYLOCK_NAME $POLYLOCK_RESULT $POLYLOCK_EXIT_CODE $POLYLOCK_ATTEMPT $MAILTO $(wc -c < $$); exit 7"#;
    let mut replica = serve(&dir, crontab, &["--literal-percent", "--on-failure", hook]);
    wait_for(&dir, "out", "bad (on failure): bad failed 3 1 ops 8192\n");
    wait_for(&dir, "out", "good: fine");
    wait_for(&dir, "err", "\"bad\": the command of --on-failure did not succeed: failed (exit 7)");
    replica.signal(Signal::TERM);
    assert_eq!(replica.code(), Some(0));
    assert!(!dir.read("err").contains("\"good\": the command"));
}

#[test]
fn a_hook_that_hangs_delays_no_run() {
    let dir = TestDir::new();
    let _replica = serve(&dir, "* * * * * * false", &["--on-failure", "echo hangs; sleep 600"]);
    until("later runs fail, too", || dir.read("out").matches("hangs").count() >= 3);
}
