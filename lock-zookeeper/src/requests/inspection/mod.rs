//! Reads the status of a lock, and evicts its holders.

pub(crate) mod nodes;

use std::time::{Duration, UNIX_EPOCH};

use lock_core::{
    Name, Result,
    backend::Owner,
    state::{ClaimStatus, LockStatus},
};

use super::QueuedNode;
use crate::{connection::error, requests::sessions::SessionPool, stored_claim::StoredClaim};

impl SessionPool {
    pub(crate) async fn lock_status(&self, name: &Name) -> Result<LockStatus> {
        let directory = &self.options().root.directory(name);
        let (holding, waiting) =
            self.request(async || Ok(self.ready().await?.read_queue(directory).await)).await?;
        let mut holders = Vec::new();
        for node in &holding {
            let mut holder = claim_status(node)?;
            holder.token = Some(node.token());
            holders.push(holder);
        }
        Ok(LockStatus::new(holders, waiting.iter().map(claim_status).collect::<Result<_>>()?))
    }

    /// Marks the claim as evicted in the data of its node. Returns `false` if the claim does not hold the lock.
    ///
    /// The node keeps its place in the queue.
    pub(crate) async fn mark_evicted(&self, name: &Name, owner: Owner) -> Result<bool> {
        let directory = &self.options().root.directory(name);
        loop {
            let read = async || Ok(self.ready().await?.read_if_holder(directory, owner).await);
            let Some(node) = self.request(read).await? else { return Ok(false) };
            let data = StoredClaim::parse(&node.data).ok_or_else(|| error::unknown_format(&node.path))?;
            if data.is_evicted {
                return Ok(true);
            }
            let data = &StoredClaim { is_evicted: true, ..data }.to_string();
            let replace = async || {
                let session = self.ready().await?;
                Ok(session.replace_data(&node.path, data.as_bytes(), node.stat.version).await)
            };
            // Start over if the write fails, which means that the claim has ended or another client has just evicted
            // it.
            if self.request(replace).await? {
                return Ok(true);
            }
        }
    }
}

/// Describes the claim that a node represents. For another program's node, the label is the node's data if that is
/// printable, and otherwise the node's name.
fn claim_status(node: &QueuedNode) -> Result<ClaimStatus> {
    let mut status = if let Some(owner) = node.owner() {
        let data = StoredClaim::parse(&node.data).ok_or_else(|| error::unknown_format(&node.path))?;
        let mut status = ClaimStatus::new(data.label);
        (status.owner, status.shares, status.evicted) = (Some(owner), node.shares(), data.is_evicted);
        status
    } else {
        let text = str::from_utf8(&node.data).ok();
        let text = text.filter(|text| !text.is_empty() && !text.contains(char::is_control));
        ClaimStatus::new(text.unwrap_or(&node.name))
    };
    let since = u64::try_from(node.stat.ctime).ok().map(Duration::from_millis);
    status.since = since.and_then(|since| UNIX_EPOCH.checked_add(since));
    Ok(status)
}
