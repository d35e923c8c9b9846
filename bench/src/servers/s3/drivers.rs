//! The *cheapest* contender on S3, which acquires and releases an object with one `If-Match` write each.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::{ObjectStore, PutMode, aws::AmazonS3, path::Path};
use polylock::backend::Owner;

use super::probe::dial;
use crate::{
    contender::{
        Client, Lock,
        driver::{Driver, Locks},
    },
    failure::Result,
    results::Kind,
    target::Target,
};

pub(crate) const ALL: [Driver; 1] = [Driver {
    kind: Kind::Cheapest,
    name: "cheapest",
    version: "object_store 0.14",
    lacks: Driver::never_waits,
    open: |target| Box::pin(async { cheapest(target) }),
}];

fn cheapest(target: &Target) -> Result<Arc<dyn Client>> {
    let (store, prefix) = dial(target)?;
    Ok(Arc::new(Locks(move |name: &str| {
        let key = prefix.clone().join(format!("{name}-cheapest"));
        Ok(Cheapest { store: store.clone(), key, next: PutMode::Overwrite })
    })))
}

struct Cheapest {
    store: AmazonS3,
    key: Path,
    /// The condition of the next write. The first write, which is part of the warm-up, is unconditional.
    next: PutMode,
}

impl Cheapest {
    async fn write(&mut self, state: &str) -> Result {
        // The ETag is a hash of the body, so each body must be new.
        let body = format!("{state} {}", Owner::random()?.to_hex());
        let written = self.store.put_opts(&self.key, body.into(), self.next.clone().into()).await?;
        self.next = PutMode::Update(written.into());
        Ok(())
    }
}

#[async_trait]
impl Lock for Cheapest {
    async fn acquire(&mut self) -> Result {
        self.write("held").await
    }

    async fn release(&mut self) -> Result {
        self.write("free").await
    }
}
