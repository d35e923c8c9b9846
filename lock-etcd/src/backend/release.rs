//! Deletes the key of a claim, and decides whether another claim may use its lease.

use etcd_client::{DeleteOptions, DeleteResponse, GetOptions, TxnOpResponse};
use lock_core::backend::{Claim, Moment};

use super::EtcdBackend;
use crate::{
    claims::ClaimState,
    error::{self, Failure, Outcome},
    keys::Keys,
    lease::Lease,
    queue,
};

impl EtcdBackend {
    /// Deletes the claim's key, and ends the use of its lease. Returns `true` if the key existed.
    pub(super) async fn delete(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let state = self.claims.get(claim);
        // If the claim is unknown here, its key tells which lease it has.
        let options =
            if state.is_some() { DeleteOptions::new() } else { DeleteOptions::new().with_prev_key() };
        let answer = if state.is_some_and(|state| state.created.is_some() && !state.is_uncontended) {
            self.requests().delete(&keys.own, &options).await?
        } else {
            match self.delete_either_key(keys, &options).await {
                // A full server refuses every transaction, even one that only deletes.
                Err(failure) if failure.outcome == Outcome::Refused && failure.error.is_transient() => {
                    if self.revoke_uncontended(claim, keys).await? {
                        return Ok(true);
                    }
                    self.requests().delete(&keys.own, &options).await?
                }
                answer => answer?,
            }
        };
        let existed = answer.deleted() > 0;
        match self.claims.get(claim) {
            Some(state) => {
                if state.in_doubt || state.created.is_none() {
                    // A request that creates the key may still be under way. It fails if its lease is
                    // revoked.
                    self.requests().revoke(state.lease.id).await?;
                } else if existed {
                    self.leases.put(state.lease);
                } else {
                    self.leases.revoke(state.lease);
                }
                self.claims.remove(claim);
            }
            None => {
                if let Some(own) = answer.prev_kvs().first().filter(|own| own.lease() != 0) {
                    let lease = Lease { id: own.lease(), requested: 1, granted: 1, since: Moment::now() };
                    self.leases.revoke(lease);
                }
            }
        }
        Ok(existed)
    }

    async fn delete_either_key(
        &self,
        keys: &Keys,
        options: &DeleteOptions,
    ) -> Result<DeleteResponse, Failure> {
        match self.requests().txn(queue::dequeue(keys, options)).await?.op_responses().pop() {
            Some(TxnOpResponse::Delete(answer)) => Ok(answer),
            _ => Err(error::unexpected_answer()),
        }
    }

    /// Deletes the uncontended key by revoking its lease. Returns `false` if the key is not this claim's.
    async fn revoke_uncontended(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let answer = self.requests().get(&keys.uncontended, GetOptions::new()).await?;
        let Some(own) = queue::own(keys, &answer) else { return Ok(false) };
        if let Some(state) = self.claims.get(claim) {
            // The revocation may be given up and arrive late, so no other claim may get this lease.
            self.claims.set(claim, ClaimState { in_doubt: true, ..state });
        }
        self.requests().revoke(own.lease()).await?;
        self.claims.remove(claim);
        Ok(true)
    }
}
