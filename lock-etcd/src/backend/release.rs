//! Deletes the key of a claim, and decides whether another claim may use its lease.

use etcd_client::{Compare, CompareOp, DeleteOptions, GetOptions, Txn, TxnOp, TxnOpResponse};
use lock_core::backend::{Batched, Claim};

use super::EtcdBackend;
use crate::{
    batch::Write,
    error::{self, Failure},
    keys::Keys,
    lease::Lease,
    queue,
};

impl EtcdBackend {
    /// Deletes the claim's key, and ends the use of its lease. Returns `true` if the key existed.
    pub(super) async fn delete(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let state = self.claims.get(claim);
        let mut turn = None;
        if state.is_some_and(|state| state.is_uncontended) {
            match self.batches().join(claim, || Write::release(keys)).await.map_err(error::batch_failed)? {
                Batched::Answered(_) => return self.end_lease(claim, true).await.map(|_| true),
                Batched::Alone(alone) => turn = Some(alone),
            }
        }
        // If the claim is unknown here, its key tells which lease it has.
        let options =
            if state.is_some() { DeleteOptions::new() } else { DeleteOptions::new().with_prev_key() };
        let answer = if state.is_some_and(|state| state.created.is_some() && !state.is_uncontended) {
            self.requests().delete(&keys.own, &options).await?
        } else {
            match self.requests().txn(queue::dequeue(keys, &options)).await?.op_responses().pop() {
                Some(TxnOpResponse::Delete(answer)) => answer,
                _ => return Err(error::unexpected_answer()),
            }
        };
        drop(turn);
        let existed = answer.deleted() > 0
            || state.is_some_and(|state| state.is_uncontended) && self.delete_overwritten(keys).await?;
        if !self.end_lease(claim, existed).await?
            && let Some(own) = answer.prev_kvs().first().filter(|own| own.lease() != 0)
        {
            self.leases.revoke(Lease::assumed(own.lease(), 1));
        }
        Ok(existed)
    }

    /// Forgets a claim that has no key any more, and returns or revokes its lease. Returns `false` if the claim is unknown.
    async fn end_lease(&self, claim: &Claim, had_key: bool) -> Result<bool, Failure> {
        let Some(state) = self.claims.get(claim) else { return Ok(false) };
        if state.in_doubt || state.created.is_none() {
            // A request that creates the key may still be under way. It fails if its lease is revoked.
            self.requests().revoke(state.lease.id).await?;
        } else if had_key {
            self.leases.put(state.lease);
        } else {
            self.leases.revoke(state.lease);
        }
        self.claims.remove(claim);
        Ok(true)
    }

    /// Deletes the uncontended key if it is the claim's, although its value no longer names the owner.
    async fn delete_overwritten(&self, keys: &Keys) -> Result<bool, Failure> {
        let answer = self.requests().get(&keys.uncontended, GetOptions::new()).await?;
        let Some(own) = queue::own(keys, &answer) else { return Ok(false) };
        let request = Txn::new()
            .when([Compare::create_revision(own.key(), CompareOp::Equal, own.create_revision())])
            .and_then([TxnOp::delete(own.key(), None)]);
        Ok(self.requests().txn(request).await?.succeeded())
    }
}
