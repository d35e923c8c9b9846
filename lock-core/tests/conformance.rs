//! Runs the conformance suite against the memory backend.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    process::ExitCode,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use async_trait::async_trait;
use lock_conformance::{Fixture, Need, Server, ServerAction, Suite};
use lock_core::{
    Error, Name, Result,
    backend::Backend,
    guarantees::Guarantees,
    memory::{DRIVER, Memory},
};

fn main() -> ExitCode {
    Suite::new(MemoryFixture::default()).with_many_threads().run()
}

/// Keeps a memory store for each URL, in place of a server.
#[derive(Debug, Default)]
struct MemoryFixture(Stores);

type Stores = Arc<Mutex<HashMap<String, Memory>>>;

#[async_trait]
impl Fixture for MemoryFixture {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn guarantees(&self) -> Guarantees {
        (DRIVER.guarantees)()
    }

    fn offers(&self) -> &'static [Need] {
        &[Need::DeleteRecord]
    }

    fn serve(&self) -> io::Result<Box<dyn Server>> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let url = format!("memory:{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let memory = Memory::new();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(url.clone(), memory.clone());
        Ok(Box::new(Store { url, memory }))
    }

    async fn connect(&self, url: &str) -> Result<Box<dyn Backend>> {
        let stores = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let store = stores.get(url).ok_or_else(|| Error::invalid_input("there is no such store"))?;
        Ok(Box::new(store.clone()))
    }
}

#[derive(Debug)]
struct Store {
    url: String,
    memory: Memory,
}

impl Server for Store {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        self.url.clone()
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::DeleteRecord(name) => {
                self.memory.revoke(&Name::new(name).map_err(io::Error::other)?);
                Ok(())
            }
            _ => Err(io::Error::new(io::ErrorKind::Unsupported, format!("no action {action:?}"))),
        }
    }
}
