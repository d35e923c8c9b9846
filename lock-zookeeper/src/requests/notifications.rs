//! Notifies a waiting claim when it reaches the front of the queue.

use std::{collections::HashMap, sync::Arc};

use lock_core::backend::{Attempt, Busy, Claim, Notification};
use tokio::sync::Mutex;
use zookeeper_client::Error;

use super::{
    Session,
    answers::empty_if_missing,
    claims::Node,
    predecessor::{Change, Predecessor, SharedPredecessor, Watch},
};
use crate::{
    connection::error::AcquireError,
    queue::{self, Position, entry::QueueEntry},
};

/// Where a new listing of the queue shows a waiting claim.
#[derive(PartialEq, Eq)]
enum Listed {
    /// The claim is still behind its predecessor.
    SamePredecessor,
    /// The predecessor has been deleted too, and the claim is first.
    First,
    /// The claim has another predecessor, or its node is gone.
    Elsewhere,
}

impl Session {
    /// Returns a busy answer that makes the waiter ask again after a third of its lease, so that its node is not
    /// deleted.
    pub(crate) fn busy(&self, notification: Option<Notification>, claim: &Claim) -> Attempt {
        Attempt::Busy(Busy::new(notification, claim.lease.min(self.lease) / 3))
    }

    /// Returns a notification that resolves when the claim should ask again. If the watches or a new listing prove that
    /// the claim is now first, the notification carries a grant with the lease that the claim had while waiting.
    pub(crate) fn notification(
        self: Arc<Self>,
        predecessor: SharedPredecessor,
        entry: Arc<QueueEntry>,
        node: Arc<Node>,
    ) -> Notification {
        Box::pin(async move {
            let mut predecessor = predecessor.lock().await;
            loop {
                let is_first = match predecessor.changed().await {
                    Change::ClaimIsFirst => true,
                    Change::Unknown => false,
                    Change::SecondDeleted => {
                        let listing = self.watch_second(&entry, &node, &mut predecessor);
                        let listed = self.connection().unless_replaced(listing).await.ok()?;
                        if listed == Listed::SamePredecessor {
                            continue;
                        }
                        listed == Listed::First
                    }
                };
                // Grant the lock only if the claim's own node is unchanged, because somebody may have deleted it.
                let holds = is_first && self.claims.is_unchanged(&entry);
                return if holds { self.grant(&entry, &node).ok() } else { None };
            }
        })
    }

    /// Watches the claim's node and the two nodes ahead of it, sending all requests at once. Returns `None` if the
    /// predecessor or the claim's node has already been deleted.
    pub(crate) async fn watch_predecessor(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        node: &Arc<Node>,
        name: &str,
        second: Option<&str>,
    ) -> Result<Option<Notification>, AcquireError> {
        let client = self.connection();
        let own = (!self.claims.is_unchanged(entry)).then(|| Watch::set(&client, &node.path));
        let predecessor = Watch::set(&client, &entry.sibling(name));
        let second = second.map(|second| Watch::set(&client, &entry.sibling(second)));

        if let Some(own) = own {
            let Some(own) = own.await? else { return Ok(None) };
            self.claims.set_watch(entry, own);
        }
        let Some(predecessor) = predecessor.await? else { return Ok(None) };
        if predecessor.is_persistent {
            return Err(AcquireError::NotEphemeral(entry.sibling(name)));
        }
        let mut predecessor = Predecessor::new(name.to_owned(), predecessor);
        match second {
            None => predecessor.set_second(None),
            Some(second) => match second.await? {
                Some(second) => predecessor.set_second(Some(second)),
                None => {
                    if self.watch_second(entry, node, &mut predecessor).await? != Listed::SamePredecessor {
                        return Ok(None);
                    }
                }
            },
        }
        let predecessor = Arc::new(Mutex::new(predecessor));
        self.claims.set_predecessor(entry, predecessor.clone());
        Ok(Some(self.clone().notification(predecessor, entry.clone(), node.clone())))
    }

    /// Lists the queue again, and returns the claim's place. If its predecessor is the same, this also watches the node
    /// that is now ahead of the predecessor.
    async fn watch_second(
        &self,
        entry: &QueueEntry,
        node: &Node,
        predecessor: &mut Predecessor,
    ) -> Result<Listed, Error> {
        let client = self.connection();
        loop {
            let children = empty_if_missing(client.list_children(entry.directory()).await)?;
            let second = match self.position(entry, node, &children).await? {
                Some(Position::Behind { predecessor: name, second }) if name == predecessor.name => second,
                Some(Position::Holds) => return Ok(Listed::First),
                _ => return Ok(Listed::Elsewhere),
            };
            let watch = match second {
                None => None,
                Some(second) => match Watch::set(&client, &entry.sibling(second)).await? {
                    None => continue,
                    watch => watch,
                },
            };
            predecessor.set_second(watch);
            return Ok(Listed::SamePredecessor);
        }
    }

    /// Extends the lease of a waiting claim. Returns `None` if the claim's position may have changed, in which case the
    /// caller must list the queue.
    ///
    /// This needs no read: if no watch has fired when the heartbeat is acknowledged, the watched nodes are unchanged.
    pub(crate) async fn keep_waiting(&self, entry: &QueueEntry) -> Result<Option<SharedPredecessor>, Error> {
        let Some(predecessor) = self.claims.predecessor(entry) else { return Ok(None) };
        // A pending notification keeps the predecessor locked. In that case, assume that the predecessor may have
        // changed.
        let is_unchanged = || {
            self.claims.is_unchanged(entry) && predecessor.try_lock().is_ok_and(|mut it| it.is_unchanged())
        };
        if !is_unchanged() {
            return Ok(None);
        }
        let since = self.heartbeat.send(&self.connection()).acknowledged().await?;
        let is_waiting = is_unchanged() && self.claims.renew(entry, since).is_some();
        Ok(is_waiting.then_some(predecessor))
    }

    /// Returns the position of a claim's node among the children of its directory.
    pub(crate) async fn position<'a>(
        &self,
        entry: &QueueEntry,
        node: &Node,
        children: &'a [String],
    ) -> Result<Option<Position<'a>>, Error> {
        let (client, mut created) = (self.connection(), HashMap::new());
        let looks: Vec<_> = queue::without_number(children, node.name())
            .map(|child| (child, client.check_stat(&entry.sibling(child))))
            .collect();
        for (child, look) in looks {
            if let Some(stat) = look.await? {
                created.insert(child, stat.czxid);
            }
        }
        Ok(queue::position(children, node.name(), &created))
    }
}
