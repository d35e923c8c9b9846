#[cfg_attr(all(target_os = "linux", not(polylock_portable)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), polylock_portable), path = "portable.rs")]
mod sleeper;

use self::sleeper::Sleeper;
use super::{Clock, Moment, Sleep};
use crate::Result;

/// The system's clock, which also counts while the machine is suspended.
///
/// On Linux it uses a `timerfd` on CLOCK_BOOTTIME, so that a deadline that passed during suspend fires on
/// resume. Elsewhere it checks the time at least once a second.
#[derive(Debug)]
pub struct SystemClock(Sleeper);

impl SystemClock {
    /// Creates the clock. On Linux, this also creates a timer and spawns a task on the current runtime to drive it.
    ///
    /// # Errors
    ///
    /// On Linux, returns [`ErrorKind::NoRuntime`](crate::ErrorKind::NoRuntime) outside a tokio runtime, and
    /// [`ErrorKind::Internal`](crate::ErrorKind::Internal) if no file descriptor is available.
    ///
    /// # Panics
    ///
    /// On Linux, panics if the current runtime was built without `enable_io`.
    pub fn new() -> Result<Self> {
        Sleeper::new().map(Self)
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        Moment::now()
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        self.0.sleep_until(deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn many_timers_fire_in_order_and_not_early() {
        let clock = SystemClock::new().unwrap();
        // Leave enough time to set all timers before the first one fires.
        let start = clock.now() + Duration::from_secs(1);
        let (tx, mut rx) = tokio::sync::mpsc::unbounded_channel();
        for millis in [30, 10, 20, 0, 25] {
            let tx = tx.clone();
            let timer = clock.sleep_until(start + Duration::from_millis(millis));
            tokio::spawn(async move {
                timer.await;
                tx.send((millis, Moment::now())).unwrap();
            });
        }
        drop(clock.sleep_until(start + Duration::from_millis(5)));
        let mut order = Vec::new();
        for _ in 0..5 {
            let (millis, fired) = rx.recv().await.unwrap();
            assert!(fired >= start + Duration::from_millis(millis));
            order.push(millis);
        }
        assert_eq!(order, [0, 10, 20, 25, 30]);
    }

    #[tokio::test]
    async fn a_timer_in_the_past_fires_at_once() {
        let clock = SystemClock::new().unwrap();
        clock.sleep_until(Moment::from_start(Duration::ZERO)).await;
    }
}
