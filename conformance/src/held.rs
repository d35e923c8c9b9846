use std::{ops::Deref, sync::Arc};

use lock_core::{Ended, Guard, Result, backend::Moment};
use tokio_util::task::AbortOnDropHandle;

use crate::history::{History, HoldId};

/// A guard that records its events in the history.
#[derive(Debug)]
pub(crate) struct Held {
    guard: Option<Guard>,
    history: Arc<History>,
    hold: HoldId,
    _watch: AbortOnDropHandle<()>,
}

impl Held {
    pub(crate) fn new(guard: Guard, history: &Arc<History>) -> Self {
        let history = history.clone();
        let at = Moment::now();
        let who = format!("{:?}", guard.owner());
        let (name, token) = (guard.name().as_str(), guard.fencing_token());
        let hold = history.acquired((name, &who), token, at, at + guard.remaining());
        let (ended, log) = (guard.ended(), history.clone());
        let watch = AbortOnDropHandle::new(tokio::spawn(async move {
            if ended.await != Ended::Released {
                log.ended(hold, Moment::now());
            }
        }));
        Self { guard: Some(guard), history, hold, _watch: watch }
    }

    /// Returns `true` if the guard is held now, and records the answer in the history.
    pub(crate) fn check_held(&self) -> bool {
        let at = Moment::now();
        let remaining = self.remaining();
        if remaining.is_zero() {
            self.history.ended(self.hold, at);
        } else {
            self.history.confirmed(self.hold, at + remaining);
        }
        self.is_held()
    }

    /// Releases the lock and waits for the server's reply.
    pub(crate) async fn release(mut self) -> Result<Ended> {
        match self.take() {
            Some(guard) => ended(guard.release().await),
            None => Ok(Ended::Released),
        }
    }

    /// Returns the inner guard, and records the hold as ended.
    pub(crate) fn into_guard(mut self) -> Guard {
        self.take().unwrap_or_else(|| unreachable!("only a consuming method takes the guard"))
    }

    fn take(&mut self) -> Option<Guard> {
        let guard = self.guard.take()?;
        let at = Moment::now();
        let remaining = guard.remaining();
        if !remaining.is_zero() {
            self.history.confirmed(self.hold, at + remaining);
        }
        self.history.ended(self.hold, at);
        Some(guard)
    }
}

/// Returns how a lock has ended, given the result of its release. A loss is an answer here, not an error.
pub(crate) fn ended(released: Result<()>) -> Result<Ended> {
    released.map(|()| Ended::Released).or_else(|error| error.loss().map(Ended::Lost).ok_or(error))
}

impl Deref for Held {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        self.guard.as_ref().unwrap_or_else(|| unreachable!("only a consuming method takes the guard"))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // Record the end before the guard is dropped and frees the lock.
        self.take();
    }
}
