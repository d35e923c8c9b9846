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
use lock_sql::ListenerTasks;
use tokio::sync::oneshot;

use crate::{pool::Pool, sql_text::from_uuid};

/// The subscriptions of a process, and the connection on which it is notified.
#[derive(Debug)]
pub(crate) struct Notifications {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    pool: Arc<Pool>,
    /// The listener is found by its channel.
    subscriptions: Arc<lock_sql::Subscriptions<Arc<str>, oneshot::Sender<HandOver>>>,
    /// Held by the one task that connects a listener.
    connecting: tokio::sync::Mutex<()>,
    tasks: ListenerTasks,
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
        let shared = Shared {
            pool,
            subscriptions: Arc::default(),
            connecting: tokio::sync::Mutex::default(),
            tasks: ListenerTasks::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Subscribes a claim that is about to enter the queue. Returns `None` if there is no listener.
    pub(crate) fn subscribe(&self, owner: Owner) -> Option<Subscription> {
        let (notify, notified) = oneshot::channel();
        let subscription = self.shared.subscriptions.subscribe(owner, notify)?;
        Some(Subscription { subscription, notified })
    }

    /// Connects the listener in the background. The receiver resolves when it is connected, or could not be.
    /// Returns `None` if it has failed a moment ago.
    pub(crate) fn connect(&self) -> Option<oneshot::Receiver<()>> {
        if !self.shared.subscriptions.may_connect() {
            return None;
        }
        let (done, connected) = oneshot::channel();
        let shared = self.shared.clone();
        self.shared.pool.runtime().spawn(async move {
            shared.connect().await;
            let _ = done.send(());
        });
        Some(connected)
    }

    /// Closes the listener gracefully. Claims that wait ask again, and connect another one.
    pub(crate) async fn close(&self) {
        let _not_connecting = self.shared.connecting.lock().await;
        self.shared.tasks.close().await;
        self.shared.subscriptions.set_closed();
    }
}

impl Drop for Notifications {
    fn drop(&mut self) {
        self.shared.tasks.stop();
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
