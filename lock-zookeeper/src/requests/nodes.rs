//! Finds, checks and deletes the node of a claim, also after a request whose outcome is unknown.

use std::sync::Arc;

use lock_core::{
    FencingToken,
    backend::{Batched, Claim, Grant, Lease, round_trip_done},
};
use zookeeper_client::{Client, Error, Stat};

use super::{
    Session,
    answers::{empty_if_missing, none_if_missing},
    batches::{Multis, Write},
    claims::{Node, token},
};
use crate::{
    connection::error::AcquireError,
    queue::{self, entry::QueueEntry},
};

/// The result of looking for a claim's node.
pub(crate) enum Found {
    /// The claim's node, which belongs to this session, and all children of its parent.
    Own(Arc<Node>, Vec<String>),
    /// A node for the same owner that belongs to a session of another client, and all children of its parent.
    OtherClient(Node, Vec<String>),
    Nothing,
}

impl Node {
    /// Describes an existing node that was found in a queue.
    fn found(path: String, stat: &Stat) -> Self {
        Self { path, token: token(stat.czxid), has_new_directory: false }
    }
}

impl Session {
    /// Looks for other nodes with the same owner as the newly created node. If another client has created such a node,
    /// that node represents the claim, and the new node is deleted.
    pub(crate) async fn resolve_duplicates(
        &self,
        entry: &QueueEntry,
        node: Arc<Node>,
        mut children: Vec<String>,
    ) -> Result<Found, Error> {
        let is_duplicate = |child: &String| child.starts_with(entry.prefix()) && *child != node.name();
        while let Some(index) = children.iter().position(is_duplicate) {
            let path = entry.sibling(&children[index]);
            if let Some(stat) = self.connection().check_stat(&path).await? {
                let duplicate = Node::found(path, &stat);
                if !self.shared.session_ids.contains(stat.ephemeral_owner) {
                    self.delete(&node.path).await?;
                    self.claims.remove(entry);
                    children.retain(|child| *child != node.name());
                    return Ok(Found::OtherClient(duplicate, children));
                }
                // The duplicate belongs to an earlier session of this client. It cannot represent the claim, because it
                // would disappear with that session.
                self.delete(&duplicate.path).await?;
            }
            children.swap_remove(index);
        }
        Ok(Found::Own(node, children))
    }

    /// Finds a claim's node by the owner in its name, which is all that the client knows after an unanswered request.
    ///
    /// Deletes nodes that earlier sessions of this client have left.
    pub(crate) async fn find_node(&self, entry: &Arc<QueueEntry>) -> Result<Found, Error> {
        let (heartbeat, children) =
            (self.heartbeat.send(&self.connection()), self.latest_children(entry.directory()));
        let (since, children) = tokio::try_join!(heartbeat.acknowledged(), children)?;
        let (mut found, mut deleted) = (Found::Nothing, Vec::new());
        let client = self.connection();
        for child in children.iter().filter(|child| child.starts_with(entry.prefix())) {
            let path = entry.sibling(child);
            let Some(stat) = client.check_stat(&path).await? else { continue };
            let node = Node::found(path, &stat);
            if stat.ephemeral_owner == client.session_id().0 {
                let node = Arc::new(node);
                self.claims.found(entry, node.clone(), since);
                if self.claims.renew(entry, since).is_none() {
                    return Err(Error::Timeout);
                }
                found = Found::Own(node, children.clone());
            } else if self.shared.session_ids.contains(stat.ephemeral_owner) {
                self.delete(&node.path).await?;
                deleted.push(child);
            } else {
                found = Found::OtherClient(node, children.clone());
            }
        }
        match &mut found {
            // Remove the deleted nodes from the listing, so that the claim does not wait for its own old nodes.
            Found::Own(_, children) | Found::OtherClient(_, children) => {
                children.retain(|child| !deleted.contains(&child));
            }
            Found::Nothing => self.claims.remove(entry),
        }
        Ok(found)
    }

    /// Checks that a node still exists, and extends the lease of its claim.
    pub(crate) async fn recheck_node(
        &self,
        entry: &Arc<QueueEntry>,
        node: Arc<Node>,
    ) -> Result<Found, Error> {
        let (heartbeat, found) = (self.heartbeat.send(&self.connection()), self.check_node(entry, node));
        let (since, found) = tokio::try_join!(heartbeat.acknowledged(), found)?;
        if matches!(found, Found::Own(..)) && self.claims.renew(entry, since).is_none() {
            // The claim's lease has expired during the request.
            self.delete_expired(entry).await?;
            return Ok(Found::Nothing);
        }
        Ok(found)
    }

    /// Checks that a node still exists, by listing the queue.
    pub(crate) async fn check_node(&self, entry: &QueueEntry, node: Arc<Node>) -> Result<Found, Error> {
        let children = empty_if_missing(self.connection().list_children(entry.directory()).await)?;
        if children.iter().any(|child| child == node.name()) {
            return Ok(Found::Own(node, children));
        }
        self.claims.remove(entry);
        Ok(Found::Nothing)
    }

    /// Records that the claim holds the lock, and returns its grant.
    pub(crate) fn grant(&self, entry: &QueueEntry, node: &Node) -> Result<Grant, Error> {
        // Return a timeout if the lease has ended meanwhile, because the node is then being deleted.
        let since = self.claims.hold(entry, node).ok_or(Error::Timeout)?;
        let grant = Grant::new(FencingToken::new(node.token), Lease::new(since, self.lease));
        Ok(grant.with_renew_signal(self.shared.renew_notifier.signal()))
    }

    /// Returns an error if the first of these nodes belongs to no session, and would therefore hold the lock for ever.
    pub(crate) async fn require_ephemeral_holder(
        &self,
        entry: &QueueEntry,
        children: &[String],
    ) -> Result<(), AcquireError> {
        let Some(path) = queue::first(children).first().map(|first| entry.sibling(first)) else {
            return Ok(());
        };
        match self.connection().check_stat(&path).await {
            Ok(Some(stat)) if stat.ephemeral_owner == 0 => Err(AcquireError::NotEphemeral(path)),
            Ok(_) | Err(Error::NoAuth) => {
                round_trip_done();
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Lists a directory after the server has caught up with the leader.
    pub(crate) async fn latest_children(&self, directory: &str) -> Result<Vec<String>, Error> {
        let client = self.connection();
        let synced = client.sync(directory);
        let children = client.list_children(directory);
        // The sync prevents a stale read. Some servers refuse to sync a missing node, which is not an error here.
        none_if_missing(synced.await)?;
        empty_if_missing(children.await).inspect(|_| round_trip_done())
    }

    /// Deletes a claim's node, and occasionally the empty directories of earlier claims. Returns `true` if the node
    /// existed.
    pub(crate) async fn delete_own(
        &self,
        entry: &QueueEntry,
        claim: &Claim,
        node: &Arc<Node>,
    ) -> Result<bool, Error> {
        let existed = match self.join(claim, || Write::Delete(node.clone())).await? {
            Batched::Answered(outcome) => outcome.map(|_| true)?,
            Batched::Alone(_turn) => self.delete(&node.path).await?,
        };
        if node.has_new_directory
            && let Some(directories) = self.shared.empty_directories.lock().add(entry.directory())
        {
            let connection = self.connection();
            self.runtime.spawn(async move {
                tokio::select! {
                    biased;
                    () = delete_empty(&connection, &directories) => {}
                    () = connection.replaced() => {}
                }
            });
        }
        Ok(existed)
    }

    /// Sends a write with the next batch, or returns a permit to send it individually.
    pub(crate) async fn join(
        &self,
        claim: &Claim,
        write: impl FnOnce() -> Write + Send,
    ) -> Result<Batched<Multis>, Error> {
        // Server errors are reported inside the answers, so an error here means that the batch was not answered.
        self.batches.join(claim, write).await.map_err(|_| Error::Timeout)
    }

    /// Deletes a node. Returns `true` if it existed.
    pub(crate) async fn delete(&self, path: &str) -> Result<bool, Error> {
        Ok(none_if_missing(self.connection().delete(path, None).await)?.is_some())
    }
}

/// Deletes each of these directories that still exists and is empty.
async fn delete_empty(client: &Client, directories: &[String]) {
    let mut multi = client.new_multi_writer();
    let added = directories.iter().try_for_each(|directory| multi.add_delete(directory, None));
    if added.is_err() || multi.commit().await.is_err() {
        // One failed deletion fails the whole `multi`, so send the deletions individually and ignore the results.
        directories.iter().for_each(|directory| drop(client.delete(directory, None)));
    }
}

/// Deletes all of the claim's nodes among these children. Returns `true` if any existed.
pub(crate) async fn delete_all(
    client: &Client,
    entry: &QueueEntry,
    children: Vec<String>,
) -> Result<bool, Error> {
    let mut existed = false;
    for child in children.iter().filter(|child| child.starts_with(entry.prefix())) {
        existed |= none_if_missing(client.delete(&entry.sibling(child), None).await)?.is_some();
    }
    Ok(existed)
}
