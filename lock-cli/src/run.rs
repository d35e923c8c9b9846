//! `polylock run`: acquires the lock, runs COMMAND, and releases the lock.

use std::{ops::Deref, pin::pin, time::Duration};

use polylock::{
    Ended, Guard, Lock, Locks,
    recipes::{self, Once, Slot},
};

use crate::{
    args::{Run, Wait},
    command::{self, Signals},
    exit::{self, Exit, Failure},
    job::{self, End, Job},
    server::Server,
    spinner,
};

/// How long the exit may wait for releases that are not answered yet, in addition to one request timeout.
const LAST_RELEASES: Duration = Duration::from_secs(1);

/// How long to wait for the answer to the release after a signal. The answer may say that the lock was lost.
const TIMEOUT_AFTER_SIGNAL: Duration = Duration::from_secs(1);

/// How long to retry the release if the server is unavailable when COMMAND ends. A server that restarts with its data
/// would otherwise keep the lock until the lease ends.
const RETRY_RELEASE: Duration = Duration::from_secs(30);

const NOT_RECORDED: &str =
    "COMMAND succeeded, but it may run again, because the job may not have been marked as done";

pub(crate) fn run(args: &Run, verbose: u8) -> Result<Exit, Failure> {
    // COMMAND is spawned by the thread that runs this, and is killed at its end: it is the main one.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::internal("no runtime could be made", &error))?;
    runtime.spawn(command::reap());
    let result = runtime.block_on(connect_and_work(args, verbose));
    // A look at a file system that hangs must not hold up the exit.
    runtime.shutdown_background();
    result
}

async fn connect_and_work(args: &Run, verbose: u8) -> Result<Exit, Failure> {
    let mut signals =
        Signals::ending().map_err(|error| Failure::internal("signals cannot be caught", &error))?;
    let server = tokio::select! {
        server = Server::connect(args) => server?,
        signal = signals.next() => return Ok(Exit::Signal(signal.as_raw())),
    };
    let result = work(args, verbose, &server, signals).await;
    // What was broken off is cleaned up in the background, which ends with the process.
    for name in server.locks.close(LAST_RELEASES).await {
        tracing::warn!(%name, "could not release the lock; it may stay taken until its lease ends");
    }
    result
}

/// The lock, and the job that it is held for, if COMMAND is to run once per slot.
enum Work {
    Always(Guard),
    Once(recipes::Job),
}

impl Deref for Work {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        match self {
            Self::Always(guard) => guard,
            Self::Once(job) => job,
        }
    }
}

async fn work(args: &Run, verbose: u8, server: &Server, mut signals: Signals) -> Result<Exit, Failure> {
    let lock = args.lock(&server.locks)?;
    let work = tokio::select! {
        begun = begin(args, &lock, server) => match begun? {
            Begun::Work(work) => work,
            Begun::Exit(code) => return Ok(Exit::Code(code)),
        },
        signal = signals.next() => return Ok(Exit::Signal(signal.as_raw())),
        failure = show_waiting(args, &lock, verbose) => return Err(failure),
    };
    let token = work.fencing_token();
    tracing::info!(name = %args.name, %token, "acquired the lock");
    let end = Job::start(args, server, &work, signals)?.supervise(args).await?;
    let mut signals =
        Signals::ending().map_err(|error| Failure::internal("signals cannot be caught", &error))?;
    let is_to_record = matches!((&work, end), (Work::Once(_), End::Exit(Exit::Code(0))));
    let mut concluding = pin!(conclude(args, work, end));
    let (concluded, is_signalled) = tokio::select! {
        concluded = &mut concluding => (concluded, false),
        signal = signals.next() => match (tokio::time::timeout(TIMEOUT_AFTER_SIGNAL, concluding).await, end) {
            (Ok(concluded), _) => (concluded, true),
            (Err(_), _) if is_to_record => {
                exit::complain(&format!("{NOT_RECORDED}: interrupted by a signal"));
                return Ok(Exit::Signal(signal.as_raw()));
            }
            (Err(_), End::Lost(ended)) => return Err(lost(args, ended)),
            (Err(_), End::Exit(exit) | End::Interrupted(exit)) => {
                report_unreleased(args, "interrupted by a signal");
                return Ok(exit);
            }
        }
    };
    let (exit, release_error) = concluded?;
    let Some(error) = release_error else { return Ok(exit) };
    // Do not retry after a signal: its sender expects a prompt exit.
    let may_retry = error.is_transient() && !is_signalled && matches!(end, End::Exit(Exit::Code(_)));
    if !(may_retry && retry_release(&server.locks, signals).await) {
        report_unreleased(args, &exit::chain(&error));
    }
    Ok(exit)
}

fn lost(args: &Run, ended: Ended) -> Failure {
    Failure::new(exit::LOST, format!("{:?}: {ended}", args.name))
}

fn report_unreleased(args: &Run, why: &str) {
    exit::complain(&format!(
        "could not release {:?}; it may stay taken until its lease ends: {why}",
        args.name
    ));
}

/// Waits for the release that goes on in the background. Returns `true` if the server has confirmed it.
async fn retry_release(locks: &Locks, mut signals: Signals) -> bool {
    tracing::info!("could not release the lock; retrying");
    tokio::select! {
        unreleased = locks.close(RETRY_RELEASE) => unreleased.is_empty(),
        _ = signals.next() => false,
    }
}

/// What to do after the lock was asked for.
enum Begun {
    Work(Work),
    /// COMMAND is not to run.
    Exit(u8),
}

async fn begin(args: &Run, lock: &Lock, server: &Server) -> Result<Begun, Failure> {
    let (name, slot) = (&args.name, server.slot.as_ref());
    if let Some(slot) = slot {
        match lock.completion(slot).await {
            Ok(Some(completion)) => {
                tracing::info!(name, "already done by {completion}");
                return Ok(Begun::Exit(0));
            }
            Ok(None) => {}
            // Acquiring the lock waits for a server that does not answer.
            Err(error) if error.is_transient() => {
                tracing::info!(%error, "could not read whether the job is done")
            }
            Err(error) => return Err(error.into()),
        }
    }
    let time_left = slot.and_then(Slot::time_left_to_start);
    let guard = match (server.wait, time_left) {
        (Wait::None, _) => lock.try_acquire().await?,
        (Wait::Within(timeout), time_left) => {
            lock.acquire_within(time_left.map_or(timeout, |time_left| timeout.min(time_left))).await?
        }
        (Wait::Unlimited, Some(time_left)) => lock.acquire_within(time_left).await?,
        (Wait::Unlimited, None) => Some(lock.acquire().await?),
    };
    let Some(guard) = guard else {
        return Ok(Begun::Exit(match slot.and_then(Slot::time_left_to_start) {
            Some(Duration::ZERO) => too_late(name),
            _ => busy(args),
        }));
    };
    let Some(slot) = slot else { return Ok(Begun::Work(Work::Always(guard))) };
    Ok(match guard.begin(slot).await? {
        Once::Due(job) => Begun::Work(Work::Once(job)),
        Once::Done(completion) => {
            tracing::info!(name, "already done by {completion}");
            Begun::Exit(0)
        }
        Once::TooLate => Begun::Exit(too_late(name)),
        Once::TooManyAttempts(attempts) => {
            exit::complain(&format!(
                "{name:?} is not started again: no success is recorded, and its attempts ({attempts}) are used up"
            ));
            Begun::Exit(exit::TOO_MANY_ATTEMPTS)
        }
        other => return Err(Failure::new(exit::INTERNAL, format!("unknown answer: {other:?}"))),
    })
}

fn too_late(name: &str) -> u8 {
    exit::complain(&format!(
        "{name:?} was not started: the lock was not available before the end of the following period"
    ));
    exit::TOO_LATE
}

/// Prints nothing, like flock(1).
fn busy(args: &Run) -> u8 {
    tracing::info!(name = %args.name, "the lock is busy");
    let code = if args.timeout() == Wait::None { exit::BUSY } else { exit::TIMED_OUT };
    args.conflict_exit_code.unwrap_or(code)
}

/// Tells the user who holds the lock. Returns only if this process would wait for ever.
async fn show_waiting(args: &Run, lock: &Lock, verbose: u8) -> Failure {
    tokio::time::sleep(spinner::DELAY).await;
    // Without an answer, nobody is named.
    let status = lock.status().await.unwrap_or_default();
    let name = lock.name();
    // Our parent holds the lock until we end.
    if args.wants_all() && status.holders.iter().any(job::is_our_parent) {
        return Failure::usage(format!(
            "this runs inside another `polylock run {name}`, which holds the lock; a second one would wait for ever"
        ));
    }
    let holders = spinner::describe(&status.holders);
    match &holders {
        Some(holders) => tracing::info!(%name, "waiting for the lock, held by {holders}"),
        None => tracing::info!(%name, "waiting for the lock"),
    }
    // A spinner and messages would write over each other.
    let never = if verbose > 0 { std::future::pending().await } else { spinner::show(lock, holders).await };
    match never {}
}

/// Releases the lock and decides on the exit code. Marks a job that runs once as done if COMMAND succeeded.
///
/// Also returns the error of the release, if it failed.
async fn conclude(args: &Run, work: Work, end: End) -> Result<(Exit, Option<polylock::Error>), Failure> {
    let guard = match (work, end) {
        (Work::Once(job), End::Exit(exit @ Exit::Code(0))) => {
            job.complete().await.map_err(|error| Failure::from(error).after(NOT_RECORDED))?;
            tracing::info!(name = %args.name, "done, and released the lock");
            return Ok((exit, None));
        }
        (Work::Once(job), _) => job.into_guard(),
        (Work::Always(guard), _) => guard,
    };
    let released = guard.release().await;
    let exit = match end {
        End::Lost(ended) => return Err(lost(args, ended)),
        End::Exit(exit) | End::Interrupted(exit) => exit,
    };
    match released {
        Ok(Ended::Released) => tracing::info!(name = %args.name, code = exit.code(), "released the lock"),
        // COMMAND's work may have overlapped with another's. That outweighs its success, but not the
        // code of a failure, which calls for attention by itself.
        Ok(ended @ Ended::Lost(_)) if exit == Exit::Code(0) => return Err(lost(args, ended)),
        Ok(ended @ Ended::Lost(_)) => drop(lost(args, ended).report()),
        Ok(other) => tracing::warn!(?other, "the release ended in an unknown way"),
        Err(error) => return Ok((exit, Some(error))),
    }
    Ok((exit, None))
}
