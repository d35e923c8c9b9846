use std::{
    fmt,
    future::Future,
    pin::pin,
    time::{Duration, SystemTime},
};

use tracing::{error, warn};

use super::{
    job::{Job, Once, release},
    journal::Journal,
    progress::Progress,
    run::Outcome,
    schedule::Schedule,
    slot::{Slot, TIMED, now, time},
};
use crate::{ErrorKind, FencingToken, Lock, Result};

/// How often a waiting ticker reads the clock, which may be set meanwhile.
const READ_CLOCK: Duration = Duration::from_secs(10);

/// The pause after the server has not answered.
const RETRY: Duration = Duration::from_secs(1);

/// What the work of [`Lock::repeat`] is started for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The time of the schedule.
    pub scheduled: SystemTime,
    /// How often the job was started for this time, including this attempt.
    pub number: u32,
    /// The fencing token of the lock.
    pub fencing_token: FencingToken,
}

impl Lock {
    /// Does `work` at each time of a schedule, on one of the replicas that call this, until `stop` resolves.
    ///
    /// If the work returns an error or its replica dies, another replica takes over. Each tries once for each time.
    /// If all of them have missed times, the latest one is caught up. A new job waits for its next time.
    ///
    /// The work is dropped if the lock is lost. When `stop` resolves, work that has begun is finished first.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> lock_core::Result<()> {
    /// use lock_core::recipes::Schedule;
    ///
    /// # let locks = lock_core::Locks::new(lock_core::memory::Memory::new())?;
    /// # let shutdown = async {};
    /// let schedule = Schedule::cron("0 9,17 * * 1-5")?;
    /// locks.lock("report")?.repeat(&schedule, shutdown, async |_| send_report().await).await?;
    /// # Ok(())
    /// # }
    /// # async fn send_report() -> std::io::Result<()> { Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Ticker::next`], and [`ErrorKind::Closed`]. Other errors, those of the work included, are logged with
    /// `tracing`, and the job goes on with its next time. A server that does not answer is asked again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the work, and releases the lock in the background. Another replica takes over.
    pub async fn repeat<F, E>(
        &self,
        schedule: &Schedule,
        stop: impl Future<Output = impl Sized> + Send,
        mut work: impl FnMut(Attempt) -> F + Send,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), E>> + Send,
        E: fmt::Display,
    {
        let (mut ticker, name) = (self.ticker(schedule), self.name());
        let mut stop = pin!(async { drop(stop.await) });
        loop {
            let due = async {
                let slot = ticker.next().await?;
                Ok::<_, crate::Error>((time(slot.start), self.once(&slot).await))
            };
            let (scheduled, once) = tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                due = due => due?,
            };
            match once {
                Ok(Once::Due(job)) => {
                    let attempt =
                        Attempt { scheduled, number: job.attempts(), fencing_token: job.fencing_token() };
                    let work = work(attempt);
                    if let Err(error) =
                        run(job, async { work.await.map_err(|error| error.to_string()) }).await
                    {
                        error!(%name, %error, "could not record the end of the job");
                    }
                }
                Ok(Once::Done(_) | Once::TooManyAttempts(_)) => {}
                Ok(Once::TooLate) => {
                    warn!(%name, "the lock was not available before the following slot ended")
                }
                Err(error) if error.kind() == ErrorKind::Closed => return Err(error),
                Err(error) => {
                    error!(%name, %error, "could not start the job");
                    if error.is_transient() || error.kind() == ErrorKind::Lost {
                        ticker.retry();
                    }
                }
            }
        }
    }

    /// The timer of [`repeat`](Self::repeat), for a loop of your own around [`once`](Self::once).
    #[must_use]
    pub fn ticker(&self, schedule: &Schedule) -> Ticker {
        Ticker { lock: self.clone(), schedule: schedule.clone(), state: State::New }
    }
}

async fn run(job: Job, work: impl Future<Output = Result<(), String>> + Send) -> Result<()> {
    let (outcome, error) = match job.run(work).await {
        Ok(Ok(())) => return job.complete().await,
        Ok(Err(error)) => (Outcome::Failed(None), error),
        Err(loss) => (Outcome::Lost, format!("the lock was lost: {loss}")),
    };
    error!(name = %job.name(), error, "the job has failed");
    job.fail(outcome).await.map(drop)
}

/// Waits for the times of a schedule. See [`Lock::ticker`].
#[derive(Debug)]
pub struct Ticker {
    lock: Lock,
    schedule: Schedule,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    New,
    /// The slot with this start was returned, or is from before the job.
    After(u64),
    Retrying,
}

impl Ticker {
    /// Waits for the next time of the schedule, and returns its slot.
    ///
    /// If times have passed since the last call, this returns the latest one immediately. So does the first call, unless
    /// the job is newer than that time. A new job is added to [`Locks::jobs`](crate::Locks::jobs).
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
        }
        loop {
            let now = now(&requests);
            let slot = self.schedule.containing(now)?;
            let pause = match self.state {
                State::New => match self.known_since(&slot, now).await {
                    Ok(since) if since <= slot.start => break Ok(self.hand_out(slot)),
                    Ok(_) => {
                        self.state = State::After(slot.start);
                        continue;
                    }
                    Err(error) if error.is_transient() || error.kind() == ErrorKind::Lost => {
                        warn!(%error, "could not read the job's history; trying again");
                        RETRY
                    }
                    Err(error) => break Err(error),
                },
                State::After(start) if start == slot.start => {
                    Duration::from_millis(slot.end.unwrap_or(u64::MAX).saturating_sub(now)).min(READ_CLOCK)
                }
                State::After(_) | State::Retrying => break Ok(self.hand_out(slot)),
            };
            requests.sleep(pause).await;
        }
    }

    /// Makes [`next`](Self::next) return the latest slot after a short pause, even if it was returned before.
    ///
    /// Call it if the job could not be started, because the server did not answer.
    pub fn retry(&mut self) {
        self.state = State::Retrying;
    }

    fn hand_out(&mut self, slot: Slot) -> Slot {
        self.state = State::After(slot.start);
        slot
    }

    /// Since when the job has this schedule. This is recorded for a new one, so that its first time is caught up like any other.
    async fn known_since(&self, slot: &Slot, now: u64) -> Result<u64> {
        loop {
            let progress = Progress::of(self.lock.read_record_of(TIMED).await?)?;
            let journal = Journal::of(self.lock.read_record_of(Journal::KEY).await?);
            if progress != Progress::default() {
                // Under another schedule, the last run may have been the one for this time.
                let rule = journal.as_ref().ok().and_then(|journal| journal.rule_of(&progress));
                let other = progress.completed.as_ref().filter(|_| rule != slot.rule.as_deref());
                return Ok(other.map_or(0, |completed| completed.at));
            }
            if let Some(since) = journal?.since {
                return Ok(since);
            }
            let Some(guard) = self.lock.acquire_within(RETRY).await? else { continue };
            let mut journal = Journal::of(guard.lock.read_record(Journal::KEY).await?)?;
            if journal.since.is_none() {
                journal.plan(slot, now);
                journal.keep_listed(&self.lock, now).await;
                guard.write_record_of(Journal::KEY, journal.to_string()).await?;
            }
            release(guard).await;
        }
    }
}
