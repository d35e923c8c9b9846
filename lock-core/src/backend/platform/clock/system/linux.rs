//! Sleeps on a `timerfd` of CLOCK_BOOTTIME.

use std::{
    future::Future,
    os::fd::OwnedFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::{io::unix::AsyncFd, runtime::Handle, task::AbortHandle};

use crate::{
    Error, ErrorKind, Result,
    backend::{Moment, Mutex, Sleep, TimerKey, TimerQueue, current_runtime},
};

/// The timers of one clock, and the task that serves them.
#[derive(Debug)]
pub(super) struct Sleeper {
    timers: Arc<Timers>,
    driver: AbortHandle,
}

impl Sleeper {
    pub(super) fn new() -> Result<Self> {
        let (timers, driver) = Timers::start(&current_runtime()?)?;
        Ok(Self { timers, driver })
    }

    pub(super) fn sleep_until(&self, deadline: Moment) -> Sleep {
        Box::pin(Timer { timers: self.timers.clone(), deadline, key: None })
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// All waiting futures, by deadline, and the one timer that they share.
#[derive(Debug)]
struct Timers {
    timer: AsyncFd<OwnedFd>,
    waiting: Mutex<TimerQueue>,
}

impl Timers {
    fn start(runtime: &Handle) -> Result<(Arc<Self>, AbortHandle)> {
        let failed =
            |e: std::io::Error| Error::new(ErrorKind::Internal, "could not create a timer").with_source(e);
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Boottime, flags).map_err(|e| failed(e.into()))?;
        // Use the deprecated `AsyncFd::new`, because its replacement needs `unsafe` to promise that the descriptor
        // stays open and unchanged. `OwnedFd` already guarantees that.
        #[allow(deprecated)]
        let timer = AsyncFd::new(timer).map_err(failed)?;
        let timers = Arc::new(Self { timer, waiting: Mutex::default() });
        let driver = runtime.spawn(timers.clone().serve());
        Ok((timers, driver.abort_handle()))
    }

    async fn serve(self: Arc<Self>) {
        while let Ok(mut ready) = self.timer.readable().await {
            // Reading clears the timer's readiness. The number of expirations does not matter.
            let mut expirations = [0; 8];
            let _ = ready.try_io(|timer| Ok(rustix::io::read(timer, &mut expirations)?));
            drop(ready);
            for waker in self.expire() {
                waker.wake();
            }
        }
    }

    /// Removes and returns the wakers whose deadline has passed, and sets the timer for the next deadline.
    fn expire(&self) -> Vec<Waker> {
        let mut waiting = self.waiting.lock();
        let due = waiting.expire();
        if let Some(next) = waiting.armed() {
            self.arm(next);
        }
        due
    }

    /// Stores the waker of a future, and returns its key. `key` is `None` on the first poll.
    ///
    /// A later poll may have to set the timer too, because the timer can fire just after the future has read the clock.
    fn register(&self, deadline: Moment, key: Option<TimerKey>, waker: &Waker) -> TimerKey {
        let mut waiting = self.waiting.lock();
        let key = key.unwrap_or_else(|| waiting.new_key(deadline));
        if waiting.insert(key, waker.clone()) {
            self.arm(deadline);
        }
        key
    }

    fn arm(&self, deadline: Moment) {
        let since_boot = deadline.since_start();
        let at = Timespec {
            tv_sec: i64::try_from(since_boot.as_secs()).unwrap_or(i64::MAX),
            // Use at least one nanosecond, because an all-zero time would disarm the timer.
            tv_nsec: i64::from(since_boot.subsec_nanos().max(1)),
        };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: at };
        if let Err(error) = timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once) {
            tracing::error!(%error, "the timer could not be set");
        }
    }
}

struct Timer {
    timers: Arc<Timers>,
    deadline: Moment,
    key: Option<TimerKey>,
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if Moment::now() >= self.deadline {
            return Poll::Ready(());
        }
        self.key = Some(self.timers.register(self.deadline, self.key, context.waker()));
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.timers.waiting.lock().remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_waker_that_arrives_just_after_the_timer_fired_sets_it_again() {
        let (sleeper, deadline) = (Sleeper::new().unwrap(), Moment::now());
        let key = sleeper.timers.register(deadline, None, Waker::noop());
        assert_eq!(sleeper.timers.expire().len(), 1);
        sleeper.timers.register(deadline, Some(key), Waker::noop());
        assert_eq!(sleeper.timers.waiting.lock().armed(), Some(deadline));
    }
}
