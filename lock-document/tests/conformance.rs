//! Runs the conformance suite on the protocol, with a store in memory.

#[allow(dead_code, reason = "the suite causes faults of its own")]
#[path = "support/memory.rs"]
mod memory;

use std::{
    io,
    net::SocketAddr,
    process::ExitCode,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use lock_conformance::{Fixture, Need, Server, ServerAction};
use lock_core::{
    Error, Name, Result,
    backend::{Backend, Mutex},
    guarantees::{Guarantees, Wakeup},
};
use lock_document::{DocumentBackend, StoreOptions};

use self::memory::MemoryStore;

fn main() -> ExitCode {
    lock_conformance::main(Stores::default())
}

fn options() -> StoreOptions {
    let mut options = MemoryStore::options(Wakeup::Push);
    options.resolution = Duration::from_millis(20);
    options.skew = Duration::ZERO;
    options.reuse_for = Duration::MAX;
    options
}

/// The stores of the suite. A store's URL contains its index in this list.
#[derive(Debug, Default)]
struct Stores(Mutex<Vec<MemoryStore>>);

#[async_trait]
impl Fixture for Stores {
    fn name(&self) -> &'static str {
        "document"
    }

    fn guarantees(&self) -> Guarantees {
        options().guarantees()
    }

    fn offers(&self) -> &'static [Need] {
        &[Need::DeleteRecord]
    }

    // The other groups mostly test the engine and the connections, and run on the real stores.
    fn groups(&self) -> Option<&'static [&'static str]> {
        Some(&[
            "laws",
            "deadlines",
            "scenarios",
            "races",
            "store_rules",
            "exclusion",
            "fencing",
            "records",
            "jobs",
            "inspection",
            "guarantees",
        ])
    }

    fn serve(&self) -> io::Result<Box<dyn Server>> {
        let (store, mut stores) = (MemoryStore::new(options().resolution), self.0.lock());
        store.0.lock().started = Some(Instant::now());
        stores.push(store.clone());
        Ok(Box::new(Served { position: stores.len() - 1, store }))
    }

    async fn connect(&self, url: &str) -> Result<Box<dyn Backend>> {
        let store = url.parse().ok().and_then(|position: usize| self.0.lock().get(position).cloned());
        let store = store.ok_or_else(|| Error::invalid_input("there is no such store"))?;
        Ok(Box::new(DocumentBackend::open(|| Ok(store.clone()), options())?))
    }
}

#[derive(Debug)]
struct Served {
    position: usize,
    store: MemoryStore,
}

impl Server for Served {
    fn url(&self, _link: Option<SocketAddr>) -> String {
        self.position.to_string()
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        let ServerAction::DeleteRecord(name) = action else {
            return Err(io::Error::new(io::ErrorKind::Unsupported, format!("no action {action:?}")));
        };
        self.store.0.lock().set(&Name::new(name).map_err(io::Error::other)?, None);
        Ok(())
    }
}
