//! How a process learns that a release has handed a lock to one of its claims.
//!
//! Each process with waiting claims has one connection, the *listener*, which listens on a private channel. A waiting
//! claim stores the name of that channel in its queue entry. A client that hands the lock to the claim sends the owner,
//! the ticket and the fencing token to the channel. The new holder therefore needs no further request, unless its claim
//! is shared or the server has a synchronous standby.
//!
//! Notifications can be lost, so a waiting claim also repeats its acquire periodically.

mod listener;

use std::sync::Arc;

use lock_core::{FencingToken, backend::Owner};
use lock_sql::__private::ListenerHandle;
use tokio::sync::oneshot;

use crate::{connection::pool::Pool, sql_text::from_uuid};

/// The subscriptions of a process, and the connection on which it is notified.
#[derive(Debug)]
pub(crate) struct Notifications {
    shared: Arc<Shared>,
    handle: ListenerHandle,
}

#[derive(Debug)]
struct Shared {
    pool: Arc<Pool>,
    /// The waiting claims, and the name of the listener's channel.
    subscriptions: Arc<lock_sql::Subscriptions<Arc<str>, oneshot::Sender<HandOver>>>,
}

/// A claim's registration for a hand-over. The registration ends when it is dropped, or when the listener's connection
/// closes.
#[derive(Debug)]
pub(crate) struct Subscription {
    subscription: lock_sql::Subscription<Arc<str>, oneshot::Sender<HandOver>>,
    notified: oneshot::Receiver<HandOver>,
}

/// The notification that a waiting claim has been handed its lock.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HandOver {
    /// The place that the claim had in the queue.
    pub(crate) ticket: i64,
    pub(crate) token: FencingToken,
}

impl Notifications {
    /// Creates the state without connecting. The listener will run on the runtime of `pool`.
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
    /// Returns the channel on which this client is notified.
    pub(crate) fn channel(&self) -> &str {
        self.subscription.listener()
    }

    /// Resolves to the hand-over, or to `None` if the claim must repeat its acquire.
    pub(crate) async fn notified(mut self) -> Option<HandOver> {
        (&mut self.notified).await.ok()
    }
}

impl HandOver {
    /// Parses the payload of a notification from the procedures `acquire` and `release`.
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
            // Ignore an error, which only means that the claim has stopped waiting.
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
