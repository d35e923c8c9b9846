//! A wall clock that follows paused time.

use std::{sync::Arc, time::SystemTime};

use lock_core::{
    Lock, Locks,
    backend::{Clock, Moment, PausedClock, Sleep},
};

use crate::support::{
    World,
    faulty::{Faulty, Script},
    secs,
};

pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;

/// Paused time that begins on a Monday at midnight.
#[derive(Clone, Debug)]
pub(crate) struct Calendar {
    clock: PausedClock,
    began: Moment,
    /// The time of day that this clock showed when it began.
    start: SystemTime,
}

impl Clock for Calendar {
    fn now(&self) -> Moment {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Moment) -> Sleep {
        self.clock.sleep_until(deadline)
    }

    fn wall_time(&self) -> SystemTime {
        self.start + self.now().saturating_since(self.began)
    }
}

impl Calendar {
    pub(crate) fn new(world: &World) -> Self {
        Self { clock: world.clock.clone(), began: world.clock.now(), start: at(0) }
    }

    /// Returns a wrong clock, which is this many seconds ahead.
    pub(crate) fn ahead(&self, seconds: u64) -> Self {
        Self { start: at(seconds), ..self.clone() }
    }

    pub(crate) fn replica(&self, world: &World) -> (Lock, Script) {
        let (backend, script) = Faulty::new(world.store.clone());
        let locks = Locks::with_clock(backend, World::options(), Arc::new(self.clone())).unwrap();
        (locks.lock("report").unwrap(), script)
    }

    pub(crate) fn second(&self) -> u64 {
        self.now().saturating_since(self.began).as_secs()
    }

    /// Advances the clock to this second, as if the machine had been suspended.
    pub(crate) fn skip_to(&self, second: u64) {
        self.clock.suspend(secs(second - self.second()));
    }
}

/// Returns the time that lies this many seconds after the start of the calendar.
pub(crate) fn at(second: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + secs(DAY * (4 + 7 * 3000) + second)
}
