//! Notifications for waiters and observers.
//!
//! A watch begins with the document's current state, which is compared with the result of the earlier read. The watch
//! can therefore be opened after the read without missing a change, and costs nothing until somebody waits.

use std::sync::Arc;

use lock_core::{
    Name, Result,
    backend::{Busy, RecordNotification, random_part},
    guarantees::Wakeup,
    state::ClaimStatus,
};
use tracing::debug;

use super::{Protocol, document_of, occupant_of};
use crate::{Document, Snapshot};

impl Protocol {
    /// Builds the answer for a claim that found the lock taken by `holder`.
    pub(crate) fn busy(self: &Arc<Self>, name: &Name, holder: &ClaimStatus) -> Busy {
        let (protocol, name) = (self.clone(), name.clone());
        let (label, token) = (holder.label.clone(), holder.token);
        let has_passed_on = move |document: &Document, snapshot: &Snapshot| {
            occupant_of(document, snapshot).is_none_or(|(now, _)| now.label != label || now.token != token)
        };
        // Return a notification even if the store cannot watch. Otherwise the engine would poll at its own rate instead
        // of at `poll_interval`.
        let notification = Box::pin(async move {
            protocol.wait_until(&name, has_passed_on).await;
            None
        });
        Busy::new(Some(notification), holder.remaining.unwrap_or_default())
    }

    pub(crate) async fn watch_record(
        self: &Arc<Self>,
        name: &Name,
        key: &str,
    ) -> Result<Option<RecordNotification>> {
        if !self.can_watch() {
            return Ok(None);
        }
        let key = key.to_owned();
        let record = move |document: &Document| {
            let version = document.records.get(&key)?.version;
            Some((version, document.holder().is_some_and(|holder| holder.token.value() == version.token)))
        };
        let before = self.read(name).await?.and_then(|state| record(&state.document));
        let (protocol, name) = (self.clone(), name.clone());
        Ok(Some(Box::pin(async move {
            protocol.wait_until(&name, move |document, _| record(document) != before).await;
        })))
    }

    fn can_watch(&self) -> bool {
        self.options.guarantees().wakeup == Wakeup::Push
    }

    /// Waits until the document meets the condition, or for about one poll interval if it cannot be watched.
    async fn wait_until(&self, name: &Name, condition: impl Fn(&Document, &Snapshot) -> bool + Send) {
        // Add jitter. If all waiters polled at the same moment, the lock would change hands only once per interval.
        let pause = self.options.poll_interval.mul_f64(0.5 + random_part());
        let next_poll = self.clock.sleep_until(self.clock.now() + pause);
        if self.can_watch() {
            match self.watch_until(name, condition).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => debug!(%name, %error, "could not watch the lock; polling it"),
            }
        }
        next_poll.await;
    }

    /// Watches the document until it meets the condition. Returns `false` if the watch ends first.
    async fn watch_until(
        &self,
        name: &Name,
        condition: impl Fn(&Document, &Snapshot) -> bool + Send,
    ) -> Result<bool> {
        let Some(mut watch) = self.store().watch(name).await? else { return Ok(false) };
        while let Some(snapshot) = watch.next().await? {
            if condition(&document_of(name, &snapshot)?, &snapshot) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
