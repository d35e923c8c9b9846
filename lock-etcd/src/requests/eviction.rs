//! Tells the holders of a lock to release it.

use std::collections::HashMap;

use etcd_client::{Compare, CompareOp, KeyValue, PutOptions, Txn, TxnOp, TxnOpResponse};
use lock_core::{
    Name,
    backend::{Mutex, Owner},
};

use super::Requests;
use crate::{
    connection::error::{self, Failure},
    keys, queue,
    stored_claim::StoredClaim,
};

/// A cache of the holders' keys that an earlier eviction read from the queue.
///
/// Holders are evicted one at a time, so reading the whole queue for each holder would take quadratic time. The cache
/// is safe because a granted claim holds the lock for as long as its key exists.
#[derive(Default)]
pub(super) struct KnownHolders(Mutex<HashMap<Owner, KeyValue>>);

impl Requests {
    /// Marks the claim as evicted in the value of its key. Returns `false` if the claim does not hold the lock.
    ///
    /// The key keeps its lease and its place in the queue.
    pub(crate) async fn mark_evicted(&self, name: &Name, owner: Owner) -> Result<bool, Failure> {
        let queue = self.options.prefix.queue(name);
        let known = self.known_holders.0.lock().remove(&owner);
        let mut known = known.filter(|key| key.key().starts_with(queue.as_bytes()));
        loop {
            let own = match known.take() {
                Some(own) => Some(own),
                None => self.find_holder(&queue, owner).await?,
            };
            let Some(own) = own else { return Ok(false) };
            let claim = StoredClaim::parse(own.value()).ok_or_else(|| error::unknown_format(&queue))?;
            let keep_lease = Some(PutOptions::new().with_ignore_lease());
            let mark =
                (!claim.is_evicted).then(|| TxnOp::put(own.key(), claim.evicted().to_string(), keep_lease));
            let request = Txn::new()
                .when([
                    Compare::mod_revision(own.key(), CompareOp::Equal, own.mod_revision()),
                    // Compare the value too, because revisions repeat if the cluster loses its data.
                    Compare::value(own.key(), CompareOp::Equal, own.value()),
                ])
                .and_then(Vec::from_iter(mark))
                .or_else([TxnOp::get(own.key(), None)]);
            let answer = self.rpc().txn(request).await?;
            match answer.op_responses().as_slice() {
                _ if answer.succeeded() => return Ok(true),
                [TxnOpResponse::Get(now)] if now.kvs().is_empty() => return Ok(false),
                // Read the queue again. Another client has just evicted the claim, or the key now belongs to a
                // different claim.
                _ => {}
            }
        }
    }

    /// Reads the queue, and returns the key of this owner if it holds the lock.
    async fn find_holder(&self, queue: &str, owner: Owner) -> Result<Option<KeyValue>, Failure> {
        let answer = self.rpc().get(queue, queue::in_order()).await?;
        let mut holders = HashMap::new();
        let holding = &answer.kvs()[..queue::count_holders(answer.kvs())];
        for key in holding.iter().filter(|key| !keys::is_foreign(key.key())) {
            let claim = StoredClaim::parse(key.value()).ok_or_else(|| error::unknown_format(queue))?;
            holders.insert(claim.owner, key.clone());
        }
        let own = holders.remove(&owner);
        *self.known_holders.0.lock() = holders;
        Ok(own)
    }
}
