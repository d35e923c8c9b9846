//! How a process learns that a release has handed a lock to one of its claims.
//!
//! Every process with waiting claims keeps one connection, the *listener*, in a statement that only waits.
//! Whoever hands a lock to one of these claims writes the listener's nonce into the row of the lock, and ends
//! that statement with `KILL QUERY`. The listener's next statement reads the rows with its nonce that have
//! changed lately. So a claim that holds the lock now need not ask again, and it does not matter how many
//! other claims wait.
//!
//! The listener is found by its [`SessionLock`]. The statement that waits takes this lock first, and the next
//! statement releases it. While the lock is taken, a `KILL QUERY` either ends the waiting or comes before the
//! rows are read the next time. While it is not taken, whoever notifies learns that nobody was found, and
//! repeats it. No other statement can be hit: two processes never have the same nonce, and the server frees
//! the lock with the connection.
//!
//! A shared claim has the nonce in a row of its own, because one transaction may admit many.
//!
//! Notifications may be lost. A waiting claim therefore also asks by itself.

mod listener;
mod notify;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use lock_core::{
    Name,
    backend::{Claim, Grant, Owner},
};
use lock_sql::{__private::ListenerHandle, is_shared};
use tokio::sync::{Notify, oneshot};

use crate::{
    connection::{pool::Pool, session_lock::SessionLock},
    requests::contended_names::ContendedNames,
    statements::Statements,
};

/// The subscriptions of a process, and the connection on which it is notified.
#[derive(Debug)]
pub(crate) struct Notifications {
    shared: Arc<Shared>,
    handle: ListenerHandle,
}

#[derive(Debug)]
struct Shared {
    pool: Arc<Pool>,
    statements: Arc<Statements>,
    contended: Arc<ContendedNames>,
    subscriptions: Arc<lock_sql::Subscriptions<SessionLock, Subscriber>>,
    subscribed: Notify,
    /// Whether the listener can read the table of shared claims.
    shares_exist: AtomicBool,
}

#[derive(Debug)]
struct Subscriber {
    name: Name,
    lease: Duration,
    /// It gets no grant, because it may have been handed the whole lock. Its next request leaves the rest to others.
    is_shared: bool,
    /// Dropping it makes the claim ask again.
    notify: oneshot::Sender<Grant>,
}

/// Waits until a lock is handed to its claim, or the listener's connection ends.
#[derive(Debug)]
pub(crate) struct Subscription {
    subscription: lock_sql::Subscription<SessionLock, Subscriber>,
    notified: oneshot::Receiver<Grant>,
}

impl Notifications {
    /// The listener will belong to the runtime of `pool`.
    pub(crate) fn new(pool: Arc<Pool>, statements: Arc<Statements>, contended: Arc<ContendedNames>) -> Self {
        let shared = Shared {
            pool,
            statements,
            contended,
            subscriptions: Arc::default(),
            subscribed: Notify::new(),
            shares_exist: AtomicBool::new(false),
        };
        Self { shared: Arc::new(shared), handle: ListenerHandle::default() }
    }

    /// Returns the current listener, if there is one.
    pub(crate) fn listener(&self) -> Option<SessionLock> {
        self.shared.subscriptions.listener()
    }

    /// Notes that a request has used the table of shared claims.
    pub(crate) fn set_shares_exist(&self) {
        self.shared.shares_exist.store(true, SeqCst);
    }

    /// Subscribes a claim that is about to enter the queue. Returns `None` if there is no listener for it.
    pub(crate) fn subscribe(&self, claim: &Claim) -> Option<Subscription> {
        let is_shared = is_shared(claim);
        if is_shared && !self.shared.shares_exist.load(SeqCst) {
            return None;
        }
        let (notify, notified) = oneshot::channel();
        let subscriber = Subscriber { name: claim.name.clone(), lease: claim.lease, is_shared, notify };
        let subscription = self.shared.subscriptions.subscribe(claim.owner, subscriber)?;
        self.shared.subscribed.notify_one();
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
    /// Returns the listener that receives this subscription's notifications.
    pub(crate) fn listener(&self) -> &SessionLock {
        self.subscription.listener()
    }

    /// Resolves to the grant, or to `None` if the claim has to ask again.
    pub(crate) async fn notified(mut self) -> Option<Grant> {
        (&mut self.notified).await.ok()
    }
}

impl Shared {
    /// Removes the subscriber of a claim that was handed the lock. Dropping it makes the claim ask again.
    fn take_subscriber(&self, owner: Owner) -> Option<Subscriber> {
        let subscriber = self.subscriptions.take(owner)?;
        self.contended.notified(&subscriber.name, owner);
        Some(subscriber)
    }
}
