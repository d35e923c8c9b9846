use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use tokio::sync::Mutex;
use tokio::task::coop::unconstrained;
use zookeeper_client::{Error, EventType, WatchedEvent};

use super::answers::none_if_missing;
use crate::{connection::Connection, stored_claim::StoredClaim};

/// A one-time watch on a node.
pub(crate) struct Watch {
    /// The pending event and its connection, or `None` once the watch has fired.
    event: Option<(Event, Arc<Connection>)>,
    /// Whether the node's claim had been evicted when the watch was set.
    pub(super) is_evicted: bool,
    /// Whether the node is known to belong to no session.
    pub(super) is_persistent: bool,
}

type Event = Pin<Box<dyn Future<Output = WatchedEvent> + Send>>;

/// The node directly ahead of a claim in the queue, with watches on that node and on the next node ahead.
pub(crate) struct Predecessor {
    pub(crate) name: String,
    watch: Watch,
    /// A watch on the node before the predecessor. When that node is deleted, the predecessor is probably the
    /// first.
    second: Option<Watch>,
    /// Whether the predecessor is the first in the queue. No other node can get in front of it, so the claim
    /// holds the lock when the predecessor is deleted.
    is_first: bool,
}

/// A predecessor that is stored with its claim, so that a repeated acquire reuses the watches. A notification holds the
/// mutex while it waits for a change.
pub(crate) type SharedPredecessor = Arc<Mutex<Predecessor>>;

/// A change to the nodes ahead of a claim.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The predecessor was first in the queue and has been deleted, so the claim is now first.
    ClaimIsFirst,
    /// The node ahead of the predecessor has been deleted. Checking now whether the predecessor is first, while it is
    /// still using the lock, saves a request during the hand-over.
    SecondDeleted,
    /// The watches do not show the claim's new position, so the caller must ask the server again.
    Unknown,
}

impl Predecessor {
    /// Creates a predecessor. The caller must call [`set_second`](Self::set_second) next.
    pub(crate) fn new(name: String, watch: Watch) -> Self {
        Self { name, watch, second: None, is_first: false }
    }

    /// Sets the watch on the node before the predecessor, or `None` if the predecessor is the first in the
    /// queue.
    pub(crate) fn set_second(&mut self, second: Option<Watch>) {
        self.is_first = second.is_none();
        self.second = second;
    }

    /// Waits for a change. This method is cancel safe, and can be called repeatedly until the predecessor itself
    /// changes.
    pub(crate) async fn changed(&mut self) -> Change {
        let predecessor = pin!(self.watch.changed());
        let event = match &mut self.second {
            None => predecessor.await,
            Some(second) => tokio::select! {
                // If both nodes are gone, the listing after `SecondDeleted` grants the lock.
                biased;
                Some(_) = second.changed() => {
                    self.second = None;
                    return Change::SecondDeleted;
                }
                event = predecessor => event,
            },
        };
        if self.is_first && event.is_some_and(|event| event.event_type == EventType::NodeDeleted) {
            Change::ClaimIsFirst
        } else {
            Change::Unknown
        }
    }

    /// Returns `true` if the predecessor has not changed since its watch was set.
    pub(crate) fn is_unchanged(&mut self) -> bool {
        self.watch.is_unchanged()
    }
}

impl Watch {
    /// Reads a node and sets a watch on it. The request is sent at once, before the future is polled. Returns
    /// `None` if the node does not exist.
    pub(crate) fn set<'a>(
        connection: &'a Arc<Connection>,
        path: &str,
    ) -> impl Future<Output = Result<Option<Self>, Error>> + Send + use<'a> {
        let data = connection.get_and_watch_data(path);
        async move {
            let Some((data, stat, watcher)) = none_if_missing(data.await)? else { return Ok(None) };
            let event: Event = Box::pin(watcher.changed());
            let is_evicted = StoredClaim::parse(&data).is_some_and(|data| data.is_evicted);
            Ok(Some(Self {
                event: Some((event, connection.clone())),
                is_evicted,
                is_persistent: stat.ephemeral_owner == 0,
            }))
        }
    }

    /// Sets a watch on a node that may not exist yet. The watch also fires when the node is created.
    pub(super) async fn set_before_creation(connection: &Arc<Connection>, path: &str) -> Result<Self, Error> {
        let (_, watcher) = connection.check_and_watch_stat(path).await?;
        let event: Event = Box::pin(watcher.changed());
        Ok(Self { event: Some((event, connection.clone())), is_evicted: false, is_persistent: false })
    }

    /// Waits for the event. Returns `None` if the watch has already fired or its connection has been replaced.
    pub(super) async fn changed(&mut self) -> Option<WatchedEvent> {
        let (event, connection) = self.event.as_mut()?;
        let event = tokio::select! {
            biased;
            () = connection.replaced() => None,
            event = event => Some(event),
        };
        self.event = None;
        event
    }

    /// Returns `true` if the node has not changed since the watch was set.
    pub(crate) fn is_unchanged(&mut self) -> bool {
        // Without `unconstrained`, a task that has exhausted Tokio's cooperative budget would see `Pending` even if the
        // event has arrived.
        let changed = pin!(unconstrained(self.changed()));
        matches!(changed.poll(&mut Context::from_waker(Waker::noop())), Poll::Pending)
    }
}
