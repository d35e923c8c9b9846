//! How a process learns that a release has handed a lock to one of its claims.
//!
//! Every process with waiting claims has one connection, the *listener*, which listens on a channel of its own,
//! whatever the number of claims. A claim that waits leaves the name of the channel in the queue. Whoever hands
//! the lock to it notifies this channel of the owner, the ticket and the fencing token. So the claim need not ask
//! again, unless it is shared or the server has a synchronous standby.
//!
//! Notifications may be lost. A waiting claim therefore also asks by itself.

mod listener;

use std::sync::Arc;

use lock_core::{FencingToken, backend::Owner};
use lock_sql::__private::ListenerHandle;
use tokio::sync::oneshot;

use crate::{pool::Pool, sql_text::from_uuid};

/// The subscriptions of a process, and the connection on which it is notified.
#[derive(Debug)]
pub(crate) struct Notifications {
    shared: Arc<Shared>,
    handle: ListenerHandle,
}

#[derive(Debug)]
struct Shared {
    pool: Arc<Pool>,
    /// The listener is found by its channel.
    subscriptions: Arc<lock_sql::Subscriptions<Arc<str>, oneshot::Sender<HandOver>>>,
}

/// Waits until a lock is handed to its claim, or the listener's connection ends.
#[derive(Debug)]
pub(crate) struct Subscription {
    subscription: lock_sql::Subscription<Arc<str>, oneshot::Sender<HandOver>>,
    notified: oneshot::Receiver<HandOver>,
}

/// A lock that a claim has got from the queue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HandOver {
    /// The place that the claim had in the queue.
    pub(crate) ticket: i64,
    pub(crate) token: FencingToken,
}

impl Notifications {
    /// The listener will belong to the runtime of `pool`.
    pub(crate) fn new(pool: Arc<Pool>) -> Self {
        let shared = Shared { pool, subscriptions: Arc::default() };
        Self { shared: Arc::new(shared), handle: ListenerHandle::default() }
    }

    /// Subscribes a claim that is about to enter the queue. Returns `None` if there is no listener.
    pub(crate) fn subscribe(&self, owner: Owner) -> Option<Subscription> {
        let (notify, notified) = oneshot::channel();
        let subscription = self.shared.subscriptions.subscribe(owner, notify)?;
        Some(Subscription { subscription, notified })
    }

    /// Opens the listener in the background. See [`ListenerHandle::connect`].
    pub(crate) fn connect(&self) -> Option<oneshot::Receiver<()>> {
        self.handle.connect(&self.shared)
    }

    pub(crate) async fn close(&self) {
        self.handle.close(&*self.shared).await;
    }
}

impl Subscription {
    /// The channel on which the process is notified.
    pub(crate) fn channel(&self) -> &str {
        self.subscription.listener()
    }

    /// Resolves when the claim was handed the lock, or to `None` if it has to ask again.
    pub(crate) async fn notified(mut self) -> Option<HandOver> {
        (&mut self.notified).await.ok()
    }
}

impl HandOver {
    /// Reads the text of a notification, as the procedures `acquire` and `release` write it.
    fn parse(payload: &str) -> Option<(Owner, Self)> {
        let mut words = payload.split(' ');
        let owner = from_uuid(words.next()?)?;
        let ticket = words.next()?.parse().ok()?;
        let token = FencingToken::new(words.next()?.parse().ok()?);
        Some((owner, Self { ticket, token }))
    }
}

impl Shared {
    fn notify(&self, payload: &str) {
        let Some((owner, hand_over)) = HandOver::parse(payload) else { return };
        if let Some(subscriber) = self.subscriptions.take(owner) {
            // The claim may have been given up.
            let _ = subscriber.send(hand_over);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_has_the_owner_its_ticket_and_its_token() {
        let parsed = HandOver::parse("00010203-0405-0607-0809-0a0b0c0d0e0f 7 42");
        let owner = Owner::from_bytes([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
        assert_eq!(parsed, Some((owner, HandOver { ticket: 7, token: FencingToken::new(42) })));
        assert_eq!(HandOver::parse("hello"), None);
    }
}
