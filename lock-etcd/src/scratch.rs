use std::collections::BTreeSet;

use async_trait::async_trait;
use etcd_client::{DeleteOptions, GetOptions, KeyValue};
use lock_core::{
    Result,
    backend::{Backend, Namespace, Scratch, locks_examined},
};

use crate::{
    EtcdBackend, EtcdOptions,
    connection::{error::Failure, rpc::Rpc},
    keys::SCRATCH,
};

/// How many keys to read at once. A page of the largest records must stay below gRPC's limit of 4 MiB.
const PAGE: i64 = 500;

/// Chooses a [`Scratch`] namespace: a longer key prefix, which the permissions for the URL's prefix also cover.
///
/// # Errors
///
/// Returns `InvalidInput` if the URL is invalid.
pub fn scratch(url: &str) -> Result<Scratch> {
    Scratch::new(&crate::DRIVER, url, |url, id| {
        // Check the URL first, because the new segment would hide a final slash.
        EtcdOptions::from_url(url.clone())?;
        url.push_path(&format!("{}{id}", SCRATCH.replace('%', "%25")));
        let options = EtcdOptions::from_url(url.clone())?;
        Ok(KeyRange { prefix: options.prefix.probe_key(), options })
    })
}

struct KeyRange {
    options: EtcdOptions,
    prefix: String,
}

#[async_trait]
impl Namespace for KeyRange {
    fn location(&self) -> String {
        format!("the keys that begin with {}", self.prefix)
    }

    async fn remove(&self) -> Result<Option<String>> {
        let backend = EtcdBackend::connect(self.options.clone()).await?;
        let deleted = self.delete(backend.requests.rpc()).await;
        backend.close().await;
        deleted?;
        Ok(None)
    }
}

impl KeyRange {
    /// Deletes the keys and revokes their leases, because the lease of a record would stay for 100 days.
    async fn delete(&self, rpc: &Rpc) -> Result<(), Failure> {
        let (mut from, end) = self.options.prefix.range("");
        let mut leases = BTreeSet::new();
        loop {
            // With `keys_only`, etcd 3.7 would leave out the leases.
            let options = GetOptions::new().with_range(&*end).with_limit(PAGE);
            let page = rpc.get(&from, options).await?;
            locks_examined(page.kvs().len());
            leases.extend(page.kvs().iter().map(KeyValue::lease));
            let Some(last) = page.kvs().last().filter(|_| page.more()) else { break };
            from = [last.key(), b"\0"].concat();
        }
        rpc.delete(&self.prefix, &DeleteOptions::new().with_prefix()).await?;
        for lease in leases {
            // Revoke only leases without keys. Any remaining key is outside the namespace, and would be deleted with
            // its lease.
            if lease != 0 && rpc.attached_keys(lease).await?.is_empty() {
                rpc.revoke(lease).await?;
            }
            locks_examined(0);
        }
        Ok(())
    }
}
