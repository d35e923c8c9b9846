use std::time::Duration;

use tracing::warn;

use super::{
    job::release,
    journal::Journal,
    progress::Progress,
    schedule::Schedule,
    slot::{Slot, TIMED, now},
};
use crate::{ErrorKind, Lock, Result};

/// How often a waiting ticker reads the clock, which may be set meanwhile.
const READ_CLOCK: Duration = Duration::from_secs(10);

/// The pause after the server has not answered.
const RETRY: Duration = Duration::from_secs(1);

/// Waits for the times of a schedule. See [`Lock::ticker`].
#[derive(Debug)]
pub struct Ticker {
    lock: Lock,
    schedule: Schedule,
    /// Since when the job has this schedule. No earlier time is returned, even if the clock is set back.
    since: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It has not asked the server yet since when the job has this schedule.
    New,
    /// The slot with this start was returned last, if any was.
    After(Option<u64>),
    Retrying,
}

impl Ticker {
    pub(super) fn new(lock: &Lock, schedule: &Schedule) -> Self {
        let since = now(&lock.engine.requests);
        Self { lock: lock.clone(), schedule: schedule.clone(), since, state: State::New }
    }

    /// Waits for the next time of the schedule, and returns its slot.
    ///
    /// If times have passed since the last call, this returns the latest one immediately. So does the first call, unless
    /// the job, or this schedule of it, is newer than that time. A new job is added to
    /// [`Locks::jobs`](crate::Locks::jobs).
    ///
    /// # Errors
    ///
    /// As [`Schedule::slot`]. The first call also returns the permanent errors of [`Lock::once`], and waits for a server
    /// that does not answer.
    ///
    /// # Cancel safety
    ///
    /// No slot is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Slot> {
        let requests = self.lock.engine.requests.clone();
        if self.state == State::Retrying {
            requests.sleep(RETRY).await;
            self.state = State::After(None);
        }
        loop {
            let now = now(&requests);
            let slot = self.schedule.containing(now)?;
            let pause = match self.state {
                State::New => match self.recorded_since(&slot).await {
                    Ok(since) => {
                        (self.since, self.state) = (self.since.min(since), State::After(None));
                        continue;
                    }
                    Err(error) if error.is_transient() || error.kind() == ErrorKind::Lost => {
                        warn!(%error, "could not read the job's history; trying again");
                        RETRY
                    }
                    Err(error) => return Err(error),
                },
                state if slot.start < self.since || state == State::After(Some(slot.start)) => {
                    Duration::from_millis(slot.end.unwrap_or(u64::MAX).saturating_sub(now)).min(READ_CLOCK)
                }
                State::After(_) | State::Retrying => {
                    self.state = State::After(Some(slot.start));
                    return Ok(slot);
                }
            };
            requests.sleep(pause).await;
        }
    }

    /// Makes [`next`](Self::next) return the latest slot after a short pause, even if it was returned before.
    ///
    /// Call it if the job could not be started, because the server did not answer.
    pub fn retry(&mut self) {
        if self.state != State::New {
            self.state = State::Retrying;
        }
    }

    /// Since when the job has this schedule. This is recorded for a new one, so that its first time is caught up like
    /// any other.
    async fn recorded_since(&self, slot: &Slot) -> Result<u64> {
        loop {
            let progress = Progress::of(self.lock.read_record_of(TIMED).await?)?;
            // A job runs even if its journal is that of another program.
            let Ok(journal) = Journal::of(self.lock.read_record_of(Journal::KEY).await?) else {
                return Ok(self.since);
            };
            if let Some(since) = journal.rule_since(slot, &progress) {
                return Ok(since);
            }
            let Some(guard) = self.lock.acquire_within(RETRY).await? else { continue };
            let progress = Progress::of(guard.lock.read_record(TIMED).await?)?;
            let mut journal = Journal::of(guard.lock.read_record(Journal::KEY).await?)?;
            let recorded = journal.rule_since(slot, &progress);
            if recorded.is_none() {
                if progress == Progress::default() {
                    journal.plan(slot, self.since);
                } else {
                    // What was due under the earlier schedule is not due any more.
                    (journal.next_slot, journal.is_done) = (slot.end, true);
                }
                journal.introduced = slot.rule.as_deref().map(|rule| (self.since, rule.into()));
                journal.keep_listed(&self.lock, self.since).await;
                guard.write_record_of(Journal::KEY, journal.encode()).await?;
            }
            release(guard).await;
            return Ok(recorded.unwrap_or(self.since));
        }
    }
}
