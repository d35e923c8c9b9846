use std::{ops::Deref, sync::Arc};

use super::{LockState, Stopwatch};
use crate::{Ended, Loss, Result};

/// A lock that this process holds. Dropping it releases the lock in the background.
#[derive(Debug)]
pub(crate) struct HeldLock(Arc<LockState>);

impl HeldLock {
    pub(crate) fn new(state: Arc<LockState>) -> Self {
        Self(state)
    }

    pub(crate) fn state(&self) -> &Arc<LockState> {
        &self.0
    }

    /// Releases the lock and waits for the server's answer. A loss that only this answer reveals is not logged.
    pub(crate) async fn release(self) -> Result<Ended> {
        // Delay the observer's event until the server has answered, because the answer may reveal a loss.
        let stopwatch = self.take_stopwatch();
        let (end, claim) = self.leave();
        self.warn_if_lost(end.ended);
        let ended = match (end.ended, claim) {
            (Ended::Released, Some(claim)) => {
                end.with_answer(claim.release(&self.requests).await?, self.requests.clock.now())
            }
            (Ended::Released, None) => Ended::Lost(Loss::Revoked),
            // The server still has this claim and is probably reachable, so wait for it in case the program exits next.
            // A failed release is retried in the background.
            (Ended::Lost(Loss::MaxHold | Loss::Evicted), Some(claim)) => {
                let _ = claim.release(&self.requests).await;
                end.ended
            }
            // If the server still has the lost claim, it is released in the background.
            (lost, _) => lost,
        };
        Stopwatch::stop(stopwatch, ended.into());
        Ok(ended)
    }
}

impl Deref for HeldLock {
    type Target = LockState;

    fn deref(&self) -> &LockState {
        &self.0
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        if !self.is_released()
            && let (end, Some(claim)) = self.leave()
        {
            claim.release_in_background(end);
        }
    }
}
