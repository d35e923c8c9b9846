//! What the subcommands that manage a job have in common.

use std::time::Duration;

use lock_core::__private::unless_busy;
use polylock::{Guard, Lock};

use crate::output::{
    exit::{self, Failure},
    stderr,
    stdout::print,
};

/// Acquires the job's lock, which waits for a run in progress and keeps new runs from starting.
pub(super) async fn between_runs(lock: &Lock, wait: Duration) -> Result<Guard, Failure> {
    unless_busy(lock.acquire_within(wait).await)?.ok_or_else(|| {
        let name = lock.name().as_str();
        Failure::new(
            exit::TIMED_OUT,
            format!("{name:?} is running; wait longer with --wait, or stop it first"),
        )
    })
}

/// Prints the result of an operation on a job.
pub(super) fn say(name: &str, text: &str) -> Result<u8, Failure> {
    print(|out| writeln!(out, "{}", stderr::escape(&format!("{name}: {text}"))))
}

/// Reports that there is nothing to do, and returns the exit code for that.
pub(super) fn no(name: &str, text: &str) -> u8 {
    exit::complain(&format!("{name:?} {text}"));
    exit::NO
}
