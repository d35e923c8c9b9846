use std::time::SystemTime;

use super::{
    journal::Journal,
    progress::{Completion, Progress},
    run::{Outcome, Run},
    slot::{TIMED, time},
};
use crate::{Error, Lock, Result};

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
    /// When the job is due again. `None` if that is not known, as after the completion for a key.
    pub next: Option<Next>,
}

/// When a job is due again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// When its next slot begins. If that is in the past, nobody has started the job since.
    At(SystemTime),
    /// Now, because its slot is not done.
    Attempt {
        /// The number that the attempt will have.
        number: u32,
        /// How many attempts are [allowed](super::Slot::with_max_attempts).
        of: Option<u32>,
    },
}

impl History {
    /// How many runs are kept.
    pub const MAX_RUNS: usize = 20;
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
        let next = next(&journal, self.engine.requests.clock.wall_time());
        Ok(History { runs: journal.runs, last_done: journal.last_done, schedule: journal.rule, next })
    }
}

fn next(journal: &Journal, now: SystemTime) -> Option<Next> {
    let next_slot = journal.next_slot.map(time);
    let number = journal.attempts.saturating_add(1);
    let is_due = !journal.is_done
        && journal.runs.first().is_some_and(|run| run.outcome != Outcome::Running)
        && journal.max_attempts.is_none_or(|most| number <= most)
        && next_slot.is_none_or(|next_slot| now < next_slot);
    if is_due { Some(Next::Attempt { number, of: journal.max_attempts }) } else { next_slot.map(Next::At) }
}
