//! Carries out a [`Plan`](plan::Plan): runs COMMAND under its lock.
//!
//! Every run has three stages:
//!
//! 1. [`acquire`](mod@acquire) waits for the lock, and finds out whether the job is due.
//! 2. [`supervise`] starts COMMAND, and ends it if the lock is lost.
//! 3. [`finish`](mod@finish) records the result, releases the lock and chooses the exit code.
//!
//! [`repeat`] replaces the first stage with the library's ticker, and goes through the others at each scheduled time.

mod acquire;
mod ancestors;
mod environment;
mod finish;
mod hook;
pub(crate) mod plan;
pub(crate) mod repeat;
mod run_log;
mod supervise;
mod work;

use self::{
    acquire::{Acquired, acquire},
    finish::finish,
    plan::{Plan, Trigger},
    run_log::RunLog,
    supervise::{End, Run},
};
use crate::{
    connect::{connection::wait_for, server::Server},
    output::exit::{Exit, Failure},
    process::{self, Relay, Signals},
};

/// Runs a subcommand that starts commands, and reaps their orphans meanwhile.
///
/// Call this on the main thread, because COMMAND is killed when the thread that spawned it ends.
pub(crate) fn block_on(work: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    wait_for(async {
        tokio::spawn(process::reap());
        work.await
    })
}

/// Carries out a plan, and returns how polylock is to exit.
pub(crate) async fn run(plan: &Plan, server: &Server, mut signals: Signals) -> Result<Exit, Failure> {
    if let Trigger::Repeating(schedule) = &plan.trigger {
        return repeat::until_signal(plan, server, schedule, signals).await;
    }
    let acquired = tokio::select! {
        acquired = acquire(plan, server) => acquired?,
        signal = signals.next() => return Ok(Exit::Signal(signal.as_raw())),
    };
    match acquired {
        Acquired::Work(work) => {
            let log = RunLog::start(plan, &work, work.job());
            let end = Run::under_lock(plan, server, &work).supervise(&Relay::default(), &mut signals).await;
            log.end(finish::outcome(&end));
            // The caller must not take an unfinished job for a success.
            let interruption = match (work.job(), &end) {
                (Some(_), Ok(End::Interrupted(Exit::Code(0), signal))) => Some(Exit::Signal(signal.as_raw())),
                _ => None,
            };
            finish(plan, server, work, end, &signals).await.map(|exit| interruption.unwrap_or(exit))
        }
        Acquired::Exit(code) => Ok(Exit::Code(code)),
    }
}
