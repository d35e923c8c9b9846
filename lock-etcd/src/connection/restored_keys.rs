//! Prevents a reused lease from keeping the keys of earlier claims alive.
//!
//! Restoring a snapshot brings back keys that were released after it was taken, still attached to their leases. If a
//! connected client went on renewing such a lease for other claims, the restored key would hold its lock for ever.

use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use tokio::try_join;

use crate::{
    connection::{error::Failure, rpc::Rpc},
    lease::Lease,
};

impl Rpc {
    /// Renews the lease of the claim whose key has this creation revision. Returns `None` if the lease has expired.
    ///
    /// The first renewal of a reused lease also deletes any older keys that are attached to the lease. One check is
    /// enough: a snapshot that contains an older key cannot contain this claim's key, so restoring it later ends this
    /// claim.
    pub(crate) async fn keep_claim_alive(
        &self,
        lease: Lease,
        created: i64,
    ) -> Result<Option<Lease>, Failure> {
        if !lease.needs_check {
            return self.keep_alive(lease).await;
        }
        // Box the deletion's future, so that it does not enlarge the futures of all requests that renew a lease.
        let (kept, ()) = try_join!(self.keep_alive(lease), Box::pin(self.delete_older_keys(lease, created)))?;
        Ok(kept.map(|lease| Lease { needs_check: false, ..lease }))
    }

    /// Renews a lease that no claim uses. Returns `None` if it has expired, or has a key and must be revoked.
    pub(crate) async fn keep_idle_alive(&self, lease: Lease) -> Result<Option<Lease>, Failure> {
        let (kept, keys) = try_join!(self.keep_alive(lease), self.attached_keys(lease.id))?;
        Ok(kept.filter(|_| keys.is_empty()))
    }

    async fn delete_older_keys(&self, lease: Lease, created: i64) -> Result<(), Failure> {
        let keys = self.attached_keys(lease.id).await?;
        if keys.len() <= 1 {
            return Ok(());
        }
        for key in keys {
            let is_older = [
                Compare::lease(&*key, CompareOp::Equal, lease.id),
                Compare::create_revision(&*key, CompareOp::Less, created),
            ];
            self.txn(Txn::new().when(is_older).and_then([TxnOp::delete(key, None)])).await?;
        }
        Ok(())
    }
}
