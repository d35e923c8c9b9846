//! The contenders on ZooKeeper: polylock's pipelined requests, a single node without a queue, and the driver's lock
//! recipe.

use std::sync::Arc;

use async_trait::async_trait;
use polylock::backend::Owner;
use zookeeper_client::{Acls, Client as Driver, CreateMode, Error, LockOptions, LockPrefix, OwnedLockClient};

use super::probe::{base, dial, make};
use crate::{
    contender::{
        Client, Lock,
        driver::{self, Locks},
    },
    failure::{Failure, Result},
    results::Kind,
    target::Target,
};

const VERSION: &str = "zookeeper-client 0.11";

pub(crate) const ALL: [driver::Driver; 3] = [
    driver::Driver {
        kind: Kind::Raw,
        name: "raw",
        version: VERSION,
        lacks: driver::Driver::never_waits,
        open: |target| {
            Box::pin(open(target, |driver, acls, path| {
                Ok(Queued { driver, acls, folder: format!("{path}-raw"), own: String::new() })
            }))
        },
    },
    driver::Driver {
        kind: Kind::Cheapest,
        name: "cheapest",
        version: VERSION,
        lacks: driver::Driver::never_waits,
        open: |target| {
            Box::pin(open(target, |driver, acls, path| {
                Ok(Node { driver, acls, path: format!("{path}-cheapest") })
            }))
        },
    },
    driver::Driver {
        kind: Kind::Peer,
        name: "zookeeper-client LockClient",
        version: "0.11.3",
        lacks: |_| None,
        open: |target| {
            Box::pin(open(target, |driver, acls, path| {
                // Use a random prefix, because no two lock handles of a session may share one.
                let prefix = format!("{path}-recipe/{}-lock-", Owner::random()?.to_hex());
                Ok(Recipe { driver, acls, prefix, held: None })
            }))
        },
    },
];

async fn open<L: Lock + 'static>(
    target: &Target,
    lock: fn(Driver, Acls<'static>, String) -> Result<L>,
) -> Result<Arc<dyn Client>> {
    let (driver, acls) = dial(target).await?;
    let base = base(target)?;
    make(&driver, &base, acls).await?;
    Ok(Arc::new(Locks(move |name: &str| lock(driver.clone(), acls, format!("{base}/{name}")))))
}

struct Queued {
    driver: Driver,
    acls: Acls<'static>,
    folder: String,
    own: String,
}

#[async_trait]
impl Lock for Queued {
    async fn acquire(&mut self) -> Result {
        let prefix = format!("{}/_c_{}-lock-", self.folder, Owner::random()?.to_hex());
        let ephemeral = CreateMode::EphemeralSequential.with_acls(self.acls);
        loop {
            let created = self.driver.create(&prefix, b"host:1234", &ephemeral);
            let children = self.driver.list_children(&self.folder);
            let number = match created.await {
                Ok((_, number)) => number,
                Err(Error::NoNode) => {
                    make(&self.driver, &self.folder, self.acls).await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            self.own = format!("{prefix}{number}");
            let alone = children.await?.len() == 1;
            return if alone { Ok(()) } else { Err(Failure::new("others contend for the bare lock")) };
        }
    }

    async fn release(&mut self) -> Result {
        Ok(self.driver.delete(&self.own, None).await?)
    }
}

struct Node {
    driver: Driver,
    acls: Acls<'static>,
    path: String,
}

#[async_trait]
impl Lock for Node {
    async fn acquire(&mut self) -> Result {
        let ephemeral = CreateMode::Ephemeral.with_acls(self.acls);
        self.driver.create(&self.path, b"", &ephemeral).await?;
        Ok(())
    }

    async fn release(&mut self) -> Result {
        Ok(self.driver.delete(&self.path, None).await?)
    }
}

/// The driver's own lock recipe. It deletes its node in the background, so a release cannot be awaited.
struct Recipe {
    driver: Driver,
    acls: Acls<'static>,
    prefix: String,
    held: Option<OwnedLockClient>,
}

#[async_trait]
impl Lock for Recipe {
    async fn acquire(&mut self) -> Result {
        let prefix = LockPrefix::new_custom(self.prefix.clone(), "-lock-")?;
        let parents = CreateMode::Persistent.with_acls(self.acls);
        let options = LockOptions::new(self.acls).with_ancestor_options(parents)?;
        self.held = Some(self.driver.lock(prefix, b"", options).await?.into_owned());
        Ok(())
    }

    async fn release(&mut self) -> Result {
        self.held.take().map(drop).ok_or_else(|| Failure::new("the lock is not held"))
    }
}
