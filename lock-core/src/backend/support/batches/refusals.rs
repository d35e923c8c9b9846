use std::time::Duration;

use crate::backend::{Clock, Moment};

/// The number of consecutive refusals after which batching is suspended, because a single claim is unlikely to be the
/// cause.
const MAX_REFUSALS: u32 = 8;

/// The initial and the maximum time for which batching is suspended. The time doubles with each further refusal.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// The batches that the server has refused since it last accepted one.
#[derive(Default)]
pub(super) struct Refusals {
    count: u32,
    paused_until: Option<Moment>,
}

impl Refusals {
    pub(super) fn is_paused(&self, clock: &dyn Clock) -> bool {
        self.paused_until.is_some_and(|until| clock.now() < until)
    }

    pub(super) fn note(&mut self, is_refusal: bool, clock: &dyn Clock) {
        if !is_refusal {
            *self = Self::default();
        } else if !self.is_paused(clock) {
            self.count = self.count.saturating_add(1);
            let pause = |more| PAUSES[0].saturating_mul(2_u32.saturating_pow(more)).min(PAUSES[1]);
            self.paused_until = self.count.checked_sub(MAX_REFUSALS).map(|more| clock.now() + pause(more));
        }
    }
}
