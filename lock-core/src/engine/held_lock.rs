use std::{ops::Deref, sync::Arc};

use super::{LockState, Stopwatch};
use crate::{Ended, Loss, Result, backend::Release};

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

    /// Releases the lock and waits for the server's answer.
    pub(crate) async fn release(self) -> Result<Ended> {
        // Delay the observer's event until the server has answered, because the answer may reveal a loss.
        let stopwatch = self.take_stopwatch();
        let ended = match self.leave() {
            (Ended::Released, Some(claim)) => match claim.release(&self.requests).await? {
                Release::Removed => Ended::Released,
                // The lease expired during a slow release. Report no loss, because the lock was still held when the
                // release began.
                Release::Absent if self.requests.clock.now() >= self.lease().end() => Ended::Released,
                Release::Absent => Ended::Lost(Loss::Revoked),
            },
            (Ended::Released, None) => Ended::Lost(Loss::Revoked),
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
        drop(self.leave());
    }
}
