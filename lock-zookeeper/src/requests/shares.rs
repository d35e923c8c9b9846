//! The steps in which shared claims, which are readers and semaphore permits, differ from exclusive ones.

use std::{pin::Pin, sync::Arc};

use lock_core::backend::{Claim, Notification, Shares};
use zookeeper_client::Error;

use super::{Session, claims::Node, predecessor::Watch};
use crate::{
    connection::error::AcquireError,
    queue::{self, Position, entry::QueueEntry},
};

/// Resolves when a queue has changed.
type QueueChange = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Session {
    /// Returns `true` if the claim is shared, does not want to wait, and finds too few free shares. Such a claim creates
    /// no node, because even a node that is deleted immediately would briefly block other claims.
    pub(crate) async fn is_hopeless_shared_try(
        &self,
        entry: &QueueEntry,
        claim: &Claim,
    ) -> Result<bool, AcquireError> {
        if claim.queue || claim.shares == Shares::ALL {
            return Ok(false);
        }
        let children = self.latest_children(entry.directory()).await?;
        if queue::may_hold(&children, entry, claim.shares) {
            return Ok(false);
        }
        self.require_ephemeral_holder(entry, &children).await.map(|()| true)
    }

    /// Returns a notification that resolves when a shared claim should ask again, or `None` if it should ask now.
    ///
    /// A claim behind a writer watches only that writer. Any other claim watches the whole queue, because deleting any
    /// earlier node may free enough shares.
    pub(crate) async fn watch_for_shares(
        self: &Arc<Self>,
        entry: &Arc<QueueEntry>,
        node: &Arc<Node>,
        children: &[String],
    ) -> Result<Option<Notification>, AcquireError> {
        self.require_ephemeral_holder(entry, children).await?;
        if let Some(writer) = queue::writer_ahead(children, node.name()) {
            let Some(mut writer) = Watch::set(&self.connection(), &entry.sibling(writer)).await? else {
                return Ok(None);
            };
            return Ok(Some(Box::pin(async move {
                writer.changed().await;
                None
            })));
        }
        let (session, entry, node) = (self.clone(), entry.clone(), node.clone());
        let Some(mut change) = self.watch_if_behind(&entry, &node).await? else { return Ok(None) };
        Ok(Some(Box::pin(async move {
            loop {
                change.await;
                let listing = session.watch_if_behind(&entry, &node);
                change = session.connection().unless_replaced(listing).await.ok()??;
            }
        })))
    }

    /// Returns a future that resolves when the queue changes or the connection is replaced. Returns `None` if the claim
    /// does not have to wait.
    async fn watch_if_behind(&self, entry: &QueueEntry, node: &Node) -> Result<Option<QueueChange>, Error> {
        let connection = self.connection();
        let (children, watcher) = match connection.list_and_watch_children(entry.directory()).await {
            Err(Error::NoNode) => return Ok(None),
            answer => answer?,
        };
        let position = self.position(entry, node, &children).await?;
        if !matches!(position, Some(Position::Behind { .. })) {
            return Ok(None);
        }
        let changed = async move {
            tokio::select! {
                () = connection.replaced() => {}
                _ = watcher.changed() => {}
            }
        };
        Ok(Some(Box::pin(changed)))
    }
}
