//! Creates the keys of shared claims, which are readers and semaphore permits.

use etcd_client::{Compare, CompareOp, GetResponse, KeyValue, Txn};
use lock_core::backend::{Claim, Shares};

use super::Requests;
use crate::{
    connection::error::{self, Failure},
    keys::{self, Keys},
    lease::Lease,
    queue::{self, Enqueued, own_and_holder, put_claim, require_lease},
};

impl Requests {
    /// Appends the claim to the queue. If the claim does not want to wait, creates its key only if enough shares are
    /// free.
    pub(crate) async fn put_shared_key(
        &self,
        claim: &Claim,
        keys: &Keys,
        lease: Lease,
    ) -> Result<Enqueued, Failure> {
        if claim.queue {
            return self.join_queue(claim, keys, lease, None).await;
        }
        loop {
            let present = self.rpc().get(&keys.queue, queue::all()).await?;
            let Some(request) = enqueue_if_it_fits(claim, keys, lease, &present)? else {
                return Ok(Enqueued::Taken(None));
            };
            match self.send_put(keys, request).await? {
                // Another claim has joined since the read. Try again, because enough shares may still be free.
                Enqueued::Taken(_) => {}
                answer => return Ok(answer),
            }
        }
    }
}

/// Builds a transaction that creates the key of a claim that shares the lock.
///
/// `present` must contain all keys of the queue. Returns `None` if the claim has no key yet and its shares do
/// not fit beside the others.
///
/// The transaction writes nothing if a key has joined the queue since `present` was read.
fn enqueue_if_it_fits(
    claim: &Claim,
    keys: &Keys,
    lease: Lease,
    present: &GetResponse,
) -> Result<Option<Txn>, Failure> {
    let revision = present.header().ok_or_else(error::unexpected_answer)?.revision();
    let exists = present.kvs().iter().any(|key| key.key() == keys.own.as_bytes());
    let wanted = present.kvs().iter().map(KeyValue::key).chain([keys.own.as_bytes()]).map(keys::shares);
    if !exists && !Shares::fit(wanted) {
        present.kvs().iter().try_for_each(require_lease)?;
        return Ok(None);
    }
    let is_unchanged = Compare::create_revision(&*keys.queue, CompareOp::Less, revision + 1).with_prefix();
    let request = Txn::new()
        .when([Compare::create_revision(&*keys.own, CompareOp::Equal, 0), is_unchanged])
        .and_then([put_claim(&keys.own, claim, lease)])
        .or_else(own_and_holder(keys));
    Ok(Some(request))
}
