use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use lock_core::backend::{Clock, Moment, Mutex, Sleep};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    chance::{up_to, within},
    plan::Plan,
};

/// The clocks of one machine. Tokio's paused clock is the true time, which no machine knows.
#[derive(Clone, Debug)]
pub(crate) struct MachineClock(Arc<State>);

#[derive(Debug)]
struct State {
    start: Instant,
    rate: f64,
    /// What the monotonic clock showed at the start.
    uptime: Duration,
    /// What the wall clock showed at the start.
    date: SystemTime,
    /// The offset in seconds that a fault has added to the wall clock, if any.
    step: Mutex<Option<f64>>,
    paused_until: Mutex<Option<Instant>>,
}

/// The maximum error of a wall clock at the start, in seconds.
const OFFSET: f64 = 1.0;

impl MachineClock {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self(Arc::new(State {
            start: Instant::now(),
            rate: 1.0 + within(plan.drift),
            uptime: Duration::from_hours(1) + up_to(Duration::from_hours(1000)),
            date: shifted(plan.date, within(OFFSET)),
            step: Mutex::new(None),
            paused_until: Mutex::new(None),
        }))
    }

    /// Offsets the wall clock by this many seconds, replacing any earlier step.
    pub(crate) fn set_step(&self, seconds: f64) {
        *self.0.step.lock() = Some(seconds);
    }

    pub(crate) fn was_set(&self) -> bool {
        self.0.step.lock().is_some()
    }

    /// Holds back all timers and answers. The clocks go on, as they do while a process is stopped.
    pub(crate) fn pause_until(&self, end: Instant) {
        let mut paused_until = self.0.paused_until.lock();
        *paused_until = paused_until.max(Some(end));
    }

    pub(crate) fn was_paused_within(&self, length: Duration) -> bool {
        self.0.paused_until.lock().is_some_and(|end| end.elapsed() < length)
    }

    /// Waits while the machine is paused.
    pub(crate) async fn running(&self) {
        loop {
            let end = *self.0.paused_until.lock();
            let Some(end) = end.filter(|end| Instant::now() < *end) else { return };
            sleep_until(end).await;
        }
    }

    pub(crate) fn sleep(&self, length: Duration) -> Sleep {
        self.sleep_until(self.now() + length)
    }

    fn elapsed(&self) -> Duration {
        self.0.start.elapsed().mul_f64(self.0.rate)
    }
}

impl Clock for MachineClock {
    fn now(&self) -> Moment {
        Moment::from_start(self.0.uptime + self.elapsed())
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        let clock = self.clone();
        Box::pin(async move {
            loop {
                let left = deadline.saturating_since(clock.now()).min(Duration::from_hours(24));
                if left.is_zero() {
                    return clock.running().await;
                }
                sleep(left.div_f64(clock.0.rate) + Duration::from_nanos(1)).await;
            }
        })
    }

    fn wall_time(&self) -> SystemTime {
        shifted(self.0.date + self.elapsed(), self.0.step.lock().unwrap_or(0.0))
    }
}

fn shifted(time: SystemTime, seconds: f64) -> SystemTime {
    let length = Duration::from_secs_f64(seconds.abs());
    if seconds < 0.0 { time - length } else { time + length }
}

pub(crate) fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
