use std::time::Duration;

/// The shortest time that a claim is expected to hold its lock.
const SHORTEST_TURN: Duration = Duration::from_millis(10);

/// Where a waiting claim stands.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// How many waiting claims are ahead. The server may skip counting them under a long-standing holder.
    pub ahead: i64,
    /// For how many microseconds the holder has had the lock. This can be negative after a change of the clock.
    pub held_for: i64,
}

impl Place {
    /// Returns the longest pause before the next poll, which limits the engine's backoff.
    ///
    /// With backoff alone, the lock would go to the longest waiter, which polls least often. Instead, only the front of
    /// a moving queue polls quickly. After two seconds under one holder, the pause exceeds the backoff.
    pub(crate) fn pause(self) -> Duration {
        let held_for = u64::try_from(self.held_for).map_or(Duration::MAX, Duration::from_micros);
        (held_for / 4).max(SHORTEST_TURN).saturating_mul(u32::try_from(self.ahead + 1).unwrap_or(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_front_of_a_moving_queue_polls_quickly() {
        let pause = |ahead, millis: i64| Place { ahead, held_for: millis * 1000 }.pause().as_millis();
        assert_eq!([pause(0, 1), pause(0, 100), pause(49, 1), pause(0, 2000)], [10, 25, 500, 500]);
        assert!(pause(0, -1) > 500);
    }
}
