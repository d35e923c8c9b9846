//! Runs a group of cases as one test, for a test runner that starts a process for each test.

use std::{env, error::Error, process::Command};

use crate::{cases, harness::FULL};

/// Returns the groups to run: those in `always`, or all of them if `POLYLOCK_FULL` is set.
///
/// The `redis` group is never included.
#[must_use]
pub fn chosen(always: &[&str]) -> Vec<&'static str> {
    let full = env::var_os(FULL).is_some();
    let groups = cases::GROUPS.iter().map(|(group, _)| *group).filter(|group| *group != "redis");
    groups.filter(|group| full || cases::is_among(group, always)).collect()
}

/// Runs the cases of a group in a child process. An environment variable makes the child run the suite.
///
/// # Errors
///
/// Returns an error with the output of the process if a case fails.
pub fn run(
    group: &str,
    (variable, value): (&str, &str),
    threads: usize,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut suite = Command::new(env::current_exe()?);
    let output = suite
        .env(variable, value)
        .args([&format!("{group}::"), &format!("--test-threads={threads}")])
        .output()?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(()) } else { Err(format!("{stdout}\n{stderr}").into()) }
}
