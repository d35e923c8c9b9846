//! Reads the status of a lock, and lists the names of locks.

use std::time::Duration;

use etcd_client::{GetOptions, KeyValue};
use futures_util::future::try_join_all;
use lock_core::{
    FencingToken, Name,
    backend::locks_examined,
    state::{ClaimStatus, LockStatus},
};

use super::Requests;
use crate::{
    connection::error::{self, Failure, Outcome},
    keys, queue,
    stored_claim::StoredClaim,
};

/// How many keys to read per request, so that each answer stays within the size limit.
pub(super) const PAGE: i64 = 1000;

/// How many leases are looked up concurrently.
const LEASES_AT_ONCE: usize = 100;

impl Requests {
    pub(crate) async fn lock_status(&self, name: &Name) -> Result<LockStatus, Failure> {
        let queue = self.options.prefix.queue(name);
        let answer = self.rpc().get(&queue, queue::in_order()).await?;
        let (holding, waiting) = answer.kvs().split_at(queue::count_holders(answer.kvs()));
        let mut holders = Vec::new();
        for keys in holding.chunks(LEASES_AT_ONCE) {
            let times = try_join_all(keys.iter().map(|key| self.remaining(key.lease()))).await?;
            for (key, remaining) in keys.iter().zip(times) {
                let mut holder = claim_status(&queue, key)?;
                holder.token = Some(FencingToken::new(queue::token(key)));
                holder.remaining = remaining;
                holders.push(holder);
            }
        }
        let waiting = waiting.iter().map(|key| claim_status(&queue, key)).collect::<Result<_, _>>()?;
        Ok(LockStatus::new(holders, waiting))
    }

    pub(crate) async fn lock_names(&self, beginning: &str) -> Result<Vec<Name>, Failure> {
        let (mut from, end) = self.options.prefix.range(beginning);
        let mut names = Vec::new();
        loop {
            let options = GetOptions::new().with_range(&*end).with_limit(PAGE).with_keys_only();
            let page = self.rpc().get(&from, options).await?;
            names.extend(page.kvs().iter().filter_map(|key| self.options.prefix.name(key.key())));
            locks_examined(page.kvs().len());
            let Some(last) = page.kvs().last().filter(|_| page.more()) else { break };
            from = [last.key(), b"\0"].concat();
        }
        // The keys of one lock are adjacent in the sorted listing.
        names.dedup();
        Ok(names)
    }

    /// Returns the remaining time of a lease, or `None` if the lease has expired or the user may not read it.
    async fn remaining(&self, lease: i64) -> Result<Option<Duration>, Failure> {
        match self.rpc().time_to_live(lease).await {
            Ok(answer) => Ok(answer.and_then(|answer| answer.ttl().try_into().ok()).map(Duration::from_secs)),
            // Ignore a refusal, because another program's lease can have keys that this user may not read.
            Err(failure) if failure.outcome == Outcome::Refused => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

/// Describes the claim that a key represents. Another program's key ends with its lease ID, which serves as the label.
fn claim_status(queue: &str, key: &KeyValue) -> Result<ClaimStatus, Failure> {
    if keys::is_foreign(key.key()) {
        return Ok(ClaimStatus::new(String::from_utf8_lossy(
            key.key().get(queue.len()..).unwrap_or_default(),
        )));
    }
    let value = StoredClaim::parse(key.value()).ok_or_else(|| error::unknown_format(queue))?;
    let mut status = ClaimStatus::new(value.label);
    (status.owner, status.shares) = (Some(value.owner), keys::shares(key.key()));
    status.since = value.since();
    status.evicted = value.is_evicted;
    Ok(status)
}
