mod moment;
mod paused;
mod system;
mod timer_queue;

use std::{fmt, future::Future, pin::Pin, time::SystemTime};

pub use moment::Moment;
pub use paused::PausedClock;
pub(crate) use paused::{is_time_paused, time_of_day};
pub use system::SystemClock;
pub(crate) use timer_queue::{TimerKey, TimerQueue};

/// A clock with timers. polylock uses the [`SystemClock`], except in tests with paused time.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Moment;

    /// Resolves at the deadline or soon after, and immediately if it has passed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the timer.
    fn sleep_until(&self, deadline: Moment) -> Sleep;

    /// Returns the wall-clock time, for schedules and messages. This time can jump, so leases never depend on it.
    fn wall_time(&self) -> SystemTime {
        SystemTime::now()
    }
}

/// The future of [`Clock::sleep_until`].
pub type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;
