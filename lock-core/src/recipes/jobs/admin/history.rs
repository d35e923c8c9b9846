use std::time::SystemTime;

use crate::{
    Error, Lock, Result,
    outcome::Outcome,
    recipes::jobs::{
        retry::{Retry, RetryRule},
        stored::{
            journal::Journal,
            pause_record::Pause,
            progress::{Completion, Progress},
            run::Run,
        },
        time::{
            slot::TIMED,
            wall_time::{WallTime, now},
        },
    },
};

/// The last runs of a job, and what comes next. See [`Lock::history`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// Up to [`MAX_RUNS`](Self::MAX_RUNS) runs, the latest first.
    pub runs: Vec<Run>,
    /// Who last completed the job, for a slot of time or a key, even if that run is no longer among the others.
    pub last_done: Option<Completion>,
    /// The period or cron expression of the job, if it has a `Schedule`.
    pub schedule: Option<String>,
    /// When the job is due again. `None` if that is not known, as after the completion for a key, or in a pause.
    pub next: Option<Next>,
    /// The time zone of the schedule, if its times depend on one and it has a name.
    pub time_zone: Option<String>,
    /// Whether replicas start the job themselves, with `Lock::repeat`. Otherwise a [`Next::Attempt`] needs a start.
    pub repeats: bool,
    /// The earliest time of a [`Next::Attempt`], if the job [waits between attempts](crate::recipes::Slot::with_retry_after).
    pub retry_at: Option<SystemTime>,
    /// The attempt that a replica would make if it started now, although those that run wait for the next slot.
    pub attempt_of_new_replica: Option<u32>,
    /// Who has paused the job, while the pause lasts.
    pub pause: Option<Pause>,
    /// Whether the latest run was made by a process that obeys no pause: an earlier release, or a user who may not read it.
    pub ignores_pauses: bool,
}

/// When a job is due again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// When its next slot begins. If that is in the past, nobody has started the job since.
    At(SystemTime),
    /// Now or at [`History::retry_at`], because its slot is not done.
    Attempt {
        /// The number that the attempt will have.
        number: u32,
        /// How many attempts are [allowed](crate::recipes::Slot::with_max_attempts).
        of: Option<u32>,
    },
}

impl History {
    /// How many runs are kept: 20.
    pub const MAX_RUNS: usize = Journal::MAX_RUNS;
}

impl Lock {
    /// Returns the last runs of the job that runs [once](Self::once) per slot under this lock.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// use lock_core::recipes::{Once, Outcome, Slot};
    ///
    /// # let locks = lock_core::Locks::new(lock_core::memory::Memory::new())?;
    /// let lock = locks.lock("migration")?;
    /// if let Once::Due(job) = lock.once(&Slot::key("v42")?).await? {
    ///     job.fail(Outcome::TimedOut).await?;
    /// }
    /// assert_eq!(lock.history().await?.runs[0].outcome, Outcome::TimedOut);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`read_record`](Self::read_record), and [`ErrorKind::ForeignData`](crate::ErrorKind::ForeignData) if a
    /// record is not that of a job.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn history(&self) -> Result<History> {
        let in_context = |error: Error| error.during("reading the history of", self.name());
        // In this order, a run that ends in between shows as done.
        let record = self.read_record_of(Journal::KEY).await?;
        let progress = Progress::of(self.read_record_of(TIMED).await?).map_err(in_context)?;
        let holder = record.as_ref().filter(|record| record.writer_holds).map(|record| record.version.token);
        let mut journal = Journal::of(record).map_err(in_context)?;
        journal.catch_up(&progress);
        for run in journal.runs.iter_mut().filter(|run| run.outcome == Outcome::Running) {
            if holder != Some(run.token) {
                run.outcome = Outcome::Abandoned;
            }
        }
        let now = now(&self.engine.requests);
        // Most locks are no jobs, and need no third request.
        let pause = if journal == Journal::default() { None } else { self.read_pause().await? };
        let pause = pause.and_then(|record| record.at(now));
        let (next, retry_at) = next(&journal, now.system_time());
        // Without retries, each replica has had its turn.
        let (next, attempt_of_new_replica) = match next {
            Some(Next::Attempt { number: number @ 2.., .. }) if journal.repeats && retry_at.is_none() => {
                (journal.next_slot.map(WallTime::system_time).map(Next::At), Some(number))
            }
            next => (next, None),
        };
        let next_at =
            if let Some(Next::At(at)) = next { at } else { retry_at.unwrap_or_else(|| now.system_time()) };
        let is_stopped = pause.as_ref().is_some_and(|pause| pause.until.is_none_or(|until| next_at < until));
        let schedule = journal.present_rule().map(String::from);
        Ok(History {
            ignores_pauses: !journal.runs.is_empty() && !journal.obeys_pauses,
            time_zone: journal.time_zone.or(progress.time_zone).filter(|_| schedule.is_some()),
            schedule,
            runs: journal.runs,
            last_done: journal.last_done,
            next: next.filter(|_| !is_stopped),
            repeats: journal.repeats,
            retry_at: retry_at.filter(|_| !is_stopped),
            attempt_of_new_replica: attempt_of_new_replica.filter(|_| pause.is_none()),
            pause,
        })
    }
}

/// Also returns the time of a retry.
fn next(journal: &Journal, now: SystemTime) -> (Option<Next>, Option<SystemTime>) {
    let next_slot = journal.next_slot.map(WallTime::system_time);
    let ended = journal.runs.first().filter(|run| run.outcome != Outcome::Running);
    let is_open = !journal.is_done && ended.is_some() && next_slot.is_none_or(|next_slot| now < next_slot);
    let attempt = Next::Attempt { number: journal.attempts.saturating_add(1), of: journal.max_attempts };
    match RetryRule::recorded_in(journal).after(journal.attempts, ended) {
        Retry::WithoutDelay if is_open => (Some(attempt), None),
        Retry::At(at) if is_open => (Some(attempt), Some(at)),
        _ => (next_slot.map(Next::At), None),
    }
}
