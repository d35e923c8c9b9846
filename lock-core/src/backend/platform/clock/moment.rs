use std::{
    ops::{Add, Sub},
    time::Duration,
};

/// A point in time on a monotonic clock that also counts while the machine is suspended.
///
/// `std::time::Instant` stops during suspend on Linux, so an expired lease would still seem valid after a resume.
/// `Moment` uses CLOCK_BOOTTIME on Linux and Android. Elsewhere it uses the monotonic clock, which counts suspend on
/// Windows and on Apple's systems, but may not on others. On Windows, each process has its own origin. All arithmetic
/// saturates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(Duration);

impl Moment {
    /// Returns the current time of the system's clock.
    #[must_use]
    pub fn now() -> Self {
        Self(since_start())
    }

    /// Returns the moment that lies the given duration after the start of the clock.
    #[must_use]
    pub const fn from_start(since_start: Duration) -> Self {
        Self(since_start)
    }

    /// Returns the time since the start of the clock, which is the boot of the machine on Linux.
    #[must_use]
    pub const fn since_start(self) -> Duration {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is after this moment.
    #[must_use]
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(rhs))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(rhs))
    }
}

#[cfg(unix)]
fn since_start() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // The monotonic clock counts suspend on Apple's systems. Other systems may have no clock that does.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;

    let time = clock_gettime(CLOCK);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

#[cfg(not(unix))]
fn since_start() -> Duration {
    use std::{sync::OnceLock, time::Instant};

    // On Windows, `Instant` keeps counting while the machine sleeps. Its origin is unknown, so measure from the first
    // call.
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed()
}
