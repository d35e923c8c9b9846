use std::{fmt, future::Future, pin::pin, time::SystemTime};

use tracing::{error, warn};

use super::{
    job::{Job, Once},
    run::Outcome,
    schedule::Schedule,
    slot::time,
    ticker::Ticker,
};
use crate::{ErrorKind, FencingToken, Lock, Result};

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
    /// If all of them have missed times, the latest one is caught up. A new job waits for its next time, and so does
    /// one whose schedule was changed.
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
        Ticker::new(self, schedule)
    }
}

async fn run(mut job: Job, work: impl Future<Output = Result<(), String>> + Send) -> Result<()> {
    drop(job.take_wait_for_list());
    let (outcome, error) = match job.run(work).await {
        Ok(Ok(())) => return job.complete().await,
        Ok(Err(error)) => (Outcome::Failed(None), error),
        Err(loss) => (Outcome::Lost, format!("the lock was lost: {loss}")),
    };
    error!(name = %job.name(), error, "the job has failed");
    job.fail(outcome).await.map(drop)
}
