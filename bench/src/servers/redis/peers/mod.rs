//! Other lock libraries on Redis, each used as its documentation shows.

#[cfg(polylock_all_peers)]
mod distributed_lock;

use std::sync::Arc;

use async_trait::async_trait;
use rslock::{LockGuard, LockManager};

use super::connection::{database, holders};
use crate::{
    contender::{
        Client, Lock,
        driver::{Driver, LEASE, Locks},
    },
    failure::{Failure, Result},
    results::Kind,
    target::Target,
};

pub(crate) const RSLOCK: Driver = Driver {
    kind: Kind::Peer,
    name: "rslock",
    version: "0.10.0",
    lacks: |_| None,
    open: |target| Box::pin(rslock(target)),
};

pub(crate) const REDIS: &[Driver] = &[
    RSLOCK,
    #[cfg(polylock_all_peers)]
    distributed_lock::DRIVER,
];

/// Returns a URL for each server that stores locks. The URLs have no credentials, because `left_out` skips the peers on
/// servers that need a login.
async fn plain_urls(target: &Target) -> Result<Vec<String>> {
    let database = database(target)?;
    Ok(holders(target).await?.iter().map(|address| format!("redis://{address}/{database}")).collect())
}

/// Connects `rslock`, which polls and has neither fencing tokens nor renewal. With several servers, it needs a
/// majority.
async fn rslock(target: &Target) -> Result<Arc<dyn Client>> {
    let manager = LockManager::new(plain_urls(target).await?);
    Ok(Arc::new(Locks(move |name: &str| {
        Ok(Rslock { manager: manager.clone(), key: format!("{name}-rslock"), guard: None })
    })))
}

struct Rslock {
    manager: LockManager,
    key: String,
    guard: Option<LockGuard>,
}

#[async_trait]
impl Lock for Rslock {
    async fn acquire(&mut self) -> Result {
        self.guard = Some(self.manager.acquire(self.key.as_str(), LEASE).await?);
        Ok(())
    }

    async fn release(&mut self) -> Result {
        let guard = self.guard.take().ok_or_else(|| Failure::new("the lock is not held"))?;
        guard.release().await;
        Ok(())
    }
}
