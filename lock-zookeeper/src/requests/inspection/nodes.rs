//! Reads the queues of locks without joining them.

use lock_core::{
    FencingToken, Name,
    backend::{Owner, Shares, locks_examined},
};
use zookeeper_client::{Error, Stat};

use crate::{
    queue::{self, entry},
    requests::{
        Session,
        answers::{empty_if_missing, none_if_missing},
        claims::token,
    },
};

/// How many queues to list concurrently. The session's lock requests may have to wait behind this many listings.
const LISTED_AT_ONCE: usize = 100;

/// A node in the queue of a lock, as the server knows it.
#[derive(Debug)]
pub(crate) struct QueuedNode {
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) data: Vec<u8>,
    pub(crate) stat: Stat,
}

impl QueuedNode {
    /// Returns the owner of the claim. `None` if polylock did not create the node.
    pub(crate) fn owner(&self) -> Option<Owner> {
        entry::claim(&self.name).map(|(owner, _)| owner)
    }

    pub(crate) fn shares(&self) -> Shares {
        entry::shares(&self.name)
    }

    /// Returns the fencing token that the claim has when it holds the lock.
    pub(crate) fn token(&self) -> FencingToken {
        FencingToken::new(token(self.stat.czxid))
    }
}

impl Session {
    /// Reads the queue of a lock. Returns the nodes that hold the lock, and those that wait.
    pub(crate) async fn read_queue(
        &self,
        directory: &str,
    ) -> Result<(Vec<QueuedNode>, Vec<QueuedNode>), Error> {
        let children = self.latest_children(directory).await?;
        let mut nodes = self.read_nodes(directory, queue::claims(&children).collect()).await?;
        nodes.sort_by_key(|node| queue::order(&node.name, Some(node.stat.czxid)));
        let waiting = nodes.split_off(Shares::count_holders(nodes.iter().map(QueuedNode::shares)));
        Ok((nodes, waiting))
    }

    /// Reads this owner's node if it holds the lock. Other nodes are read only if the sequence numbers are exhausted.
    pub(crate) async fn read_if_holder(
        &self,
        directory: &str,
        owner: Owner,
    ) -> Result<Option<QueuedNode>, Error> {
        let children = self.latest_children(directory).await?;
        let is_own = |child: &&str| entry::claim(child).is_some_and(|(found, _)| found == owner);
        let Some(own) = queue::claims(&children).find(is_own) else { return Ok(None) };
        let others = queue::without_number(&children, own).filter(|child| *child != own);
        let nodes = self.read_nodes(directory, others.chain([own]).collect()).await?;
        let created = nodes.iter().map(|node| (node.name.as_str(), node.stat.czxid)).collect();
        let holds = queue::position(&children, own, &created) == Some(queue::Position::Holds);
        Ok(nodes.into_iter().find(|node| holds && node.name == own))
    }

    /// Reads the first node in the queue. That node holds the lock for as long as it exists, because no other node can
    /// overtake it.
    pub(crate) async fn read_holder(&self, directory: &str) -> Result<Option<QueuedNode>, Error> {
        self.connected().await?;
        loop {
            let children = self.latest_children(directory).await?;
            let first = queue::first(&children);
            if first.is_empty() {
                return Ok(None);
            }
            let nodes = self.read_nodes(directory, first).await?;
            // If the holder has been deleted since the listing, list the queue again.
            if let Some(holder) = nodes.into_iter().min_by_key(|node| node.stat.czxid) {
                return Ok(Some(holder));
            }
        }
    }

    /// Lists the locks that have claims and whose names start with `beginning`. Omits locks that the user may not read.
    pub(crate) async fn taken_locks(&self, beginning: &str) -> Result<Vec<Name>, Error> {
        let (client, root) = (self.connection(), &self.shared.root);
        let children = self.latest_children(root.path().unwrap_or("/")).await?;
        let names = children.iter().filter_map(|child| root.name(child));
        let names: Vec<_> = names.filter(|name| name.as_str().starts_with(beginning)).collect();
        let (mut taken, mut hidden) = (Vec::new(), 0);
        for names in names.chunks(LISTED_AT_ONCE) {
            locks_examined(names.len());
            let queues: Vec<_> =
                names.iter().map(|name| (name, client.list_children(&root.directory(name)))).collect();
            for (name, queue) in queues {
                match empty_if_missing(queue.await) {
                    Ok(children) if queue::claims(&children).next().is_some() => taken.push(name.clone()),
                    Ok(_) => {}
                    Err(Error::NoAuth) => hidden += 1,
                    Err(error) => return Err(error),
                }
            }
        }
        if hidden > 0 {
            tracing::warn!(target: "polylock::listing", hidden, "the list leaves out locks that this user may not read");
        }
        Ok(taken)
    }

    /// Reads these children of a directory, skipping any that have been deleted.
    async fn read_nodes(&self, directory: &str, names: Vec<&str>) -> Result<Vec<QueuedNode>, Error> {
        let client = self.connection();
        let reads: Vec<_> = names
            .into_iter()
            .map(|name| {
                let path = [directory, "/", name].concat();
                let data = client.get_data(&path);
                (name.to_owned(), path, data)
            })
            .collect();
        let mut nodes = Vec::new();
        for (name, path, data) in reads {
            if let Some((data, stat)) = none_if_missing(data.await)? {
                nodes.push(QueuedNode { name, path, data, stat });
            }
        }
        Ok(nodes)
    }
}
