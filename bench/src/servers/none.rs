//! Backends that have no server, or whose server the benchmark does not query.

use async_trait::async_trait;

use crate::{failure::Result, probe::Probe, results, servers::store, target::Target};

pub(crate) struct NoServer(Target);

impl NoServer {
    pub(crate) fn new(target: &Target) -> Self {
        Self(target.clone())
    }
}

#[async_trait]
impl Probe for NoServer {
    async fn describe(&mut self) -> Result<results::Server> {
        let backend = self.0.backend();
        let durability = match backend {
            "memory" => "none: ends with the process",
            "file" => "state files, written before a lock is given",
            _ => return store::describe(&self.0, "not told").await,
        };
        Ok(results::Server {
            backend: backend.into(),
            url: self.0.shown(),
            version: env!("CARGO_PKG_VERSION").into(),
            durability: durability.into(),
            topology: "no server".into(),
        })
    }
}
