//! The output of jobs arrives completely, or polylock warns that it was dropped.

use std::io::{BufRead, BufReader, pipe};

use super::*;

/// Starts a replica with a job that prints more than a pipe holds, and waits until the job has printed it all.
fn print_into(output: impl Into<std::process::Stdio>, dir: &TestDir) -> Process {
    let job = "# name: a\n* * * * * * [ -e printed ] || { seq -f \\%0999g 150; touch printed; }";
    fs::write(dir.path("crontab"), job).unwrap();
    let errors = File::create(dir.path("err")).unwrap();
    let replica = Process::at(cron(&dir.url(), dir).stdout(output).stderr(errors));
    until("the job has printed", || dir.path("printed").exists());
    replica
}

#[test]
fn a_non_blocking_pipe_gets_every_line() {
    let (dir, (reader, writer)) = (TestDir::new(), pipe().unwrap());
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    let replica = print_into(writer, &dir);
    replica.signal(Signal::TERM);
    let lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.eq((1..=150).map(|number| format!("a: {number:0999}"))), "{}", dir.read("err"));
}

#[test]
fn output_that_nobody_has_read_at_the_exit_is_reported() {
    let (dir, (_unread, writer)) = (TestDir::new(), pipe().unwrap());
    let mut replica = print_into(writer, &dir);
    replica.signal(Signal::TERM);
    assert_eq!(replica.code(), Some(0));
    assert!(dir.read("err").contains("the last lines are dropped"), "{}", dir.read("err"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_full_disk_is_reported_once() {
    let dir = TestDir::new();
    let mut replica = print_into(File::options().write(true).open("/dev/full").unwrap(), &dir);
    replica.signal(Signal::TERM);
    assert_eq!((replica.code(), dir.read("err").matches("cannot be written").count()), (Some(0), 1));
}
