//! The peer `distributed-lock-redis`, used as its documentation shows.

use std::sync::Arc;

use async_trait::async_trait;
use distributed_lock_core::{DistributedLock as _, LockHandle, LockProvider};
use distributed_lock_redis::{RedisDistributedLock, RedisLockHandle, RedisLockProvider};
use fred::{clients::RedisClient, interfaces::ClientLike, types::RedisConfig};

use super::plain_urls;
use crate::{
    contender::{Client, Lock, driver::Driver},
    failure::{Failure, Result},
    results::Kind,
    target::Target,
};

pub(super) const DRIVER: Driver = Driver {
    kind: Kind::Peer,
    name: "distributed-lock-redis",
    version: "0.2.0",
    // This library makes only one attempt, regardless of the timeout.
    lacks: Driver::never_waits,
    open: |target| Box::pin(distributed_lock(target)),
};

/// Connects `distributed-lock-redis`, which renews its locks but has no fencing tokens.
async fn distributed_lock(target: &Target) -> Result<Arc<dyn Client>> {
    // Open the connection here so that `close` can end it. The provider never closes a connection that it has opened
    // itself.
    let config = RedisConfig::from_url(&plain_urls(target).await?[0])?;
    let connection = RedisClient::new(config, None, None, None);
    connection.connect();
    connection.wait_for_connect().await?;
    let provider = RedisLockProvider::builder().client(connection.clone()).build().await?;
    Ok(Arc::new(Provider { provider, connection }))
}

struct Provider {
    provider: RedisLockProvider,
    connection: RedisClient,
}

#[async_trait]
impl Client for Provider {
    fn lock(&self, name: &str) -> Result<Box<dyn Lock>> {
        // The key on the server is this name with the prefix `distributed-lock:`.
        Ok(Box::new(DistributedLock { lock: self.provider.create_lock(name), handle: None }))
    }

    async fn close(&self) {
        let _ = self.connection.quit().await;
    }
}

struct DistributedLock {
    lock: RedisDistributedLock,
    handle: Option<RedisLockHandle>,
}

#[async_trait]
impl Lock for DistributedLock {
    async fn acquire(&mut self) -> Result {
        self.handle = Some(self.lock.acquire(None).await?);
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let handle = self.handle.take().ok_or_else(|| Failure::new("the lock is not held"))?;
        Ok(handle.release().await?)
    }
}
