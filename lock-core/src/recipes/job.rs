use std::{fmt, ops::Deref, time::Duration};

use tracing::debug;

use super::{
    progress::{Completion, Progress},
    slot::Slot,
};
use crate::{Ended, Error, Guard, Lock, Loss, Result, state::Record};

/// The answer to [`Lock::once`].
#[derive(Debug)]
#[must_use = "dropping it leaves the job to the next machine"]
#[non_exhaustive]
pub enum Once {
    /// This process must do the job now. It holds the lock.
    Due(Job),
    /// The job is done, for this slot or a later one.
    Done(Completion),
    /// The lock was not available before the following slot ended.
    TooLate,
    /// The job was started this often for the slot, and never completed.
    TooManyAttempts(u32),
}

impl Lock {
    /// Waits until a job is done, or must be done by this process.
    ///
    /// Call this on every machine. One gets [`Once::Due`] and does the job, while the others wait. When it has
    /// called [`Job::complete`], they get [`Once::Done`]. If it fails, dies or loses the lock, the next one
    /// takes over.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// use lock_core::recipes::{Once, Slot};
    ///
    /// # let locks = lock_core::Locks::new(lock_core::memory::Memory::new())?;
    /// let this_hour = Slot::every(Duration::from_secs(3600))?;
    /// match locks.lock("hourly-report")?.once(&this_hour).await? {
    ///     Once::Due(job) => {
    ///         job.run(send_report()).await??; // stopped if the lock is lost
    ///         job.complete().await?;
    ///     }
    ///     Once::Done(completion) => println!("done by {completion}"),
    ///     other => println!("not done: {other:?}"),
    /// }
    /// # Ok(())
    /// # }
    /// # async fn send_report() -> std::io::Result<()> { Ok(()) }
    /// ```
    ///
    /// If a process dies after the job was done and before it was marked, the job is done again. Nothing can
    /// prevent that, unless the job itself notices.
    ///
    /// # Errors
    ///
    /// As [`acquire`](Self::acquire), and [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported) if the
    /// backend has no [records](crate::guarantees::Promise::Records).
    ///
    /// # Cancel safety
    ///
    /// As [`acquire`](Self::acquire).
    pub async fn once(&self, slot: &Slot) -> Result<Once> {
        // Nobody has to wait for the lock to learn that the job is done.
        match self.completion(slot).await {
            Ok(Some(completion)) => return Ok(Once::Done(completion)),
            Ok(None) => {}
            // `acquire` waits for a server that does not answer.
            Err(error) if error.is_transient() => debug!(%error, "could not read whether the job is done"),
            Err(error) => return Err(error),
        }
        let guard = match slot.time_left_to_start() {
            Some(time_left) => self.acquire_within(time_left).await?,
            None => Some(self.acquire().await?),
        };
        match guard {
            Some(guard) => guard.begin(slot).await,
            None => Ok(Once::TooLate),
        }
    }

    /// Returns who completed the slot or a later one. `None` if nobody has.
    ///
    /// # Errors
    ///
    /// As [`read_record`](Self::read_record), and [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if
    /// another machine has another time zone or a wrong clock.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn completion(&self, slot: &Slot) -> Result<Option<Completion>> {
        let record = self.read_record_of(&slot.record).await?;
        parse(record, slot)
            .map(|progress| progress.completion(slot))
            .map_err(|error| error.during("reading the record of", self.name()))
    }

    /// Returns who last completed the job, for any slot of time.
    ///
    /// # Errors
    ///
    /// As [`read_record`](Self::read_record).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn last_completion(&self) -> Result<Option<Completion>> {
        let record = self.read_record_of(&Slot::of_times(0, 0).record).await?;
        let Some(record) = record else { return Ok(None) };
        Ok(Progress::parse(&record.value)?.last_completion())
    }
}

impl Guard {
    /// Begins the job of a slot under this guard, if it is not done yet. Otherwise releases the lock.
    ///
    /// [`Lock::once`] does this after it has acquired the lock. Use it to acquire the lock in another way.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) if the lock was lost.
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if another machine runs the job by the
    /// days of another time zone.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background. The attempt may have been counted.
    pub async fn begin(self, slot: &Slot) -> Result<Once> {
        let in_context = |error: Error| error.during("beginning the job", self.name());
        let mut progress = parse(self.lock.read_record(&slot.record).await?, slot).map_err(in_context)?;
        let attempts = progress.attempts(slot);
        let answer = if let Some(completion) = progress.completion(slot) {
            Once::Done(completion)
        } else if slot.time_left_to_start() == Some(Duration::ZERO) {
            Once::TooLate
        } else if slot.max_attempts.is_some_and(|most| attempts >= most) {
            Once::TooManyAttempts(attempts)
        } else {
            progress.start(slot, self.label());
            self.write_record_of(&slot.record, &progress.to_string()).await?;
            return Ok(Once::Due(Job { guard: self, slot: slot.clone(), progress }));
        };
        release(self).await;
        Ok(answer)
    }
}

/// A job that this process must do now. It holds the lock, and can be used as its [`Guard`].
///
/// If it is dropped without [`complete`](Self::complete), the next machine does the job.
#[must_use = "dropping it leaves the job to the next machine"]
pub struct Job {
    guard: Guard,
    slot: Slot,
    progress: Progress,
}

impl Job {
    /// Marks the job as done, and releases the lock.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) if the lock was lost before. The next machine does the job
    /// again then.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the job may be marked or not. The lock is released in the background.
    pub async fn complete(mut self) -> Result<()> {
        self.progress.complete(&self.slot, self.guard.label());
        self.guard.write_record_of(&self.slot.record, &self.progress.to_string()).await?;
        release(self.guard).await;
        Ok(())
    }

    /// Leaves the job to the next machine, and returns the guard of the lock.
    pub fn into_guard(self) -> Guard {
        self.guard
    }

    /// How often the job was started for this slot, including this attempt.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.progress.attempts(&self.slot)
    }
}

impl Deref for Job {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.guard
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job").field("guard", &self.guard).field("slot", &self.slot).finish_non_exhaustive()
    }
}

/// What is recorded, if the slot can be compared with it.
fn parse(record: Option<Record>, slot: &Slot) -> Result<Progress> {
    let progress = record.map_or_else(|| Ok(Progress::default()), |record| Progress::parse(&record.value))?;
    progress.check_completion(slot)?;
    progress.check_time_zone(slot)?;
    Ok(progress)
}

/// Waits for the release, so that the next machine does not meet a busy lock. If it fails, the lock is
/// released in the background.
async fn release(guard: Guard) {
    let name = guard.name().clone();
    match guard.release().await {
        Ok(Ended::Released | Ended::Lost(Loss::Expired)) => {}
        other => debug!(%name, ?other, "the lock was not released as expected"),
    }
}
