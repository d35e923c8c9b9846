use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tracing::warn;

use crate::{
    Ended, FencingToken, Loss,
    backend::{Claim, Moment, Release},
};

/// What a granted lock shares with the release of its claim, which can outlive the lock's state.
#[derive(Debug)]
pub(crate) struct Tenure {
    token: FencingToken,
    /// A mutex that each renewal holds while it is in flight, so that the release cannot overlap a renewal.
    pub(crate) renewing: tokio::sync::Mutex<()>,
    warned: AtomicBool,
}

/// How a lock had ended when its guard was released or dropped, before the server was asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GuardEnd {
    pub(crate) ended: Ended,
    /// The end of the last confirmed lease.
    pub(crate) lease_end: Moment,
}

impl Tenure {
    pub(crate) fn new(token: FencingToken) -> Self {
        Self { token, renewing: tokio::sync::Mutex::default(), warned: AtomicBool::new(false) }
    }

    /// Logs the loss of the lock, unless another call has begun to. This does not wait for that call, because the
    /// caller may be holding the very stream that the log writes to.
    pub(crate) fn warn_if_lost(&self, claim: &Claim, ended: Ended) {
        if let Ended::Lost(reason) = ended
            && !self.warned.swap(true, Relaxed)
        {
            let (name, owner, token) = (&claim.name, &claim.owner, self.token);
            let warn = || warn!(%name, ?owner, %token, %reason, "lost the lock");
            // A subscriber can panic on a closed pipe, which must neither prevent the release nor leave a destructor.
            drop(catch_unwind(AssertUnwindSafe(warn)));
        }
    }
}

impl GuardEnd {
    /// Returns how the lock has ended, given the answer to its release, which arrived at `now`.
    pub(crate) fn with_answer(self, answer: Release, now: Moment) -> Ended {
        match (self.ended, answer) {
            // A lease that expires during a slow release is no loss, because the lock was held when the release began.
            (Ended::Released, Release::Absent) if now < self.lease_end => Ended::Lost(Loss::Revoked),
            (ended, _) => ended,
        }
    }
}
