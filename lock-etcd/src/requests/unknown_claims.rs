//! Handles a claim whose key this client does not know, because another process created it or an answer was lost.

use etcd_client::{DeleteOptions, KeyValue};
use lock_core::backend::{Claim, Renewal};

use super::{
    Requests,
    claims::{ClaimState, OwnKey},
};
use crate::{
    connection::error::{self, Failure},
    keys::Keys,
    lease::Lease,
    queue,
};

impl Requests {
    /// Takes over a claim that another process created or that this process has forgotten, using the lease that is
    /// attached to its key. Returns `None` if the lease has expired.
    pub(crate) async fn adopt(
        &self,
        claim: &Claim,
        keys: &Keys,
        own: &KeyValue,
    ) -> Result<Option<ClaimState>, Failure> {
        if own.lease() == 0 {
            return Err(error::key_overwritten(own.key()));
        }
        // Look up the length first, because only an answer with that length confirms a renewal.
        let Some(found) = self.rpc().time_to_live(own.lease()).await? else { return Ok(None) };
        let lease = Lease::assumed(own.lease(), found.granted_ttl());
        let Some(lease) = self.rpc().keep_alive(lease).await? else { return Ok(None) };
        // Set `in_doubt`, because the process that created the claim may still have requests in flight that use this
        // lease.
        let state = ClaimState { key: OwnKey::found(keys, own), in_doubt: true, ..ClaimState::new(lease) };
        self.claims.set(claim, state);
        Ok(Some(state))
    }

    /// Looks for the claim among the holders of its lock, and takes it over.
    pub(crate) async fn renew_unknown_claim(&self, claim: &Claim, keys: &Keys) -> Result<Renewal, Failure> {
        let holders = self.rpc().get(&keys.queue, queue::holders(claim.shares)).await?;
        let Some(own) = queue::held(keys, &holders) else { return Ok(self.forget_lost(claim)) };
        let adopted = self.adopt(claim, keys, own).await?;
        Ok(adopted.map_or_else(|| self.forget_lost(claim), |state| queue::renewal(own, state.lease)))
    }

    /// Deletes the claim's key, and revokes the lease that the deleted key names. Returns `true` if the key existed.
    pub(crate) async fn delete_unknown_claim(&self, claim: &Claim, keys: &Keys) -> Result<bool, Failure> {
        let answer = self.delete_either_key(keys, &DeleteOptions::new().with_prev_key()).await?;
        let existed = answer.deleted() > 0;
        if !self.end_lease(claim, existed).await?
            && let Some(own) = answer.prev_kvs().first().filter(|own| own.lease() != 0)
        {
            self.leases.revoke(Lease::assumed(own.lease(), 1));
        }
        Ok(existed)
    }
}
