//! Random choices. They all come from the generator of this thread, and so from the seed of the run.

use std::time::Duration;

pub(crate) fn one_in(count: u32) -> bool {
    fastrand::u32(..count) == 0
}

pub(crate) fn one_of<T: Clone>(choices: &[T]) -> T {
    choices[fastrand::usize(..choices.len())].clone()
}

pub(crate) fn up_to(length: Duration) -> Duration {
    length.mul_f64(fastrand::f64())
}

/// Returns a number from `-limit` to `limit`, with a bias towards the two extremes.
pub(crate) fn within(limit: f64) -> f64 {
    limit * one_of(&[-1.0, 1.0, 2.0 * fastrand::f64() - 1.0])
}
