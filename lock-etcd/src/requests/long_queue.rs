//! Waits at the back of a long queue.
//!
//! If every waiter watched the whole queue, each hand-over would send two events to every waiter. In a long queue, a
//! claim therefore watches only its [`Blocker`], a key a few places ahead. When that key is deleted, the claim watches
//! the whole queue again, early enough to get the lock without a further request.
//!
//! A blocker only decides when the claim looks at the queue. Its deletion never grants the lock. If somebody deletes
//! the claim's own key, the claim notices that only at its periodic read, about once per lease.

use lock_core::backend::{Claim, Notification};

use super::{
    Requests,
    notifications::queue_view::{Blocker, Position},
    position::QueuePosition,
};
use crate::{connection::error::Failure, keys::Keys, lease::Lease};

impl Requests {
    /// Watches only `blocker`, a key a few places ahead of the claim, instead of the whole queue. Returns `None` if
    /// that key is already deleted or cannot be watched.
    pub(crate) async fn watch_blocker(
        &self,
        claim: &Claim,
        keys: &Keys,
        blocker: Blocker,
    ) -> Result<Option<Notification>, Failure> {
        self.subscriptions.leave(&keys.queue);
        self.claims.set_blocker(claim, Some(blocker.clone()));
        let subscription = match self.subscriptions.existing(&blocker.key) {
            None => self.subscriptions.subscribe(&blocker.key).await?,
            existing => existing,
        };
        let Some(mut subscription) = subscription.filter(|view| !view.borrow().is_deleted(&blocker)) else {
            return Ok(None);
        };
        Ok(Some(Box::pin(async move {
            let _ = subscription.wait_for(|view| view.is_deleted(&blocker)).await;
            None
        })))
    }

    /// Keeps the claim in the queue while it watches only `blocker`, a key a few places ahead. Returns `None` if the
    /// claim must look at the whole queue again.
    pub(crate) async fn stay_behind(
        &self,
        claim: &Claim,
        keys: &Keys,
        blocker: Blocker,
    ) -> Result<Option<(Notification, Lease)>, Failure> {
        if let Some(state) = self.claims.get(claim).filter(|state| !state.is_held)
            && let Some(created) = state.created
            && let Some(notification) = self.watch_blocker(claim, keys, blocker).await?
            && let Some(QueuePosition::Behind(state, _)) =
                self.keep_position(claim, keys, created, state, || Position::Behind, true).await?
        {
            return Ok(Some((notification, state.lease)));
        }
        self.claims.set_blocker(claim, None);
        Ok(None)
    }
}
