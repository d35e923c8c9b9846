use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use lock_core::{
    Name, Result,
    backend::Clock,
    guarantees::{Guarantees, Scope, Wakeup},
};
use lock_document::{
    Change, Document, DocumentBackend, Outcome, Snapshot, Store, StoreOptions, Version, Watch,
};
use tokio_util::sync::CancellationToken;

use crate::{
    chance::one_of,
    clock::since_1970,
    plan::ServerKind,
    wire::Wire,
    world::{Object, World},
};

#[derive(Debug)]
struct RemoteStore(Arc<Wire>);

struct RemoteWatch {
    wire: Arc<Wire>,
    name: Name,
    /// Cancelled when the document has a state that this watch has not returned yet.
    changed: CancellationToken,
}

pub(super) fn backend(wire: &Arc<Wire>) -> DocumentBackend {
    let mut guarantees = Guarantees::nothing("documents", Scope::Network);
    if wire.world.plan.server == ServerKind::WatchedDocuments {
        guarantees.wakeup = Wakeup::Push;
    }
    let clock = Arc::new(wire.machine.clock.clone());
    let mut options = StoreOptions::new(guarantees);
    options.reuse_for = Duration::MAX;
    DocumentBackend::with_clock(RemoteStore(wire.clone()), options, clock)
}

/// Returns the time of a random server. The servers' clocks differ by as much as the default `skew` allows.
fn server_time(world: &World) -> SystemTime {
    let exact = since_1970(world.server.machine.clock.wall_time()) + Duration::from_secs(one_of(&[0, 1]));
    SystemTime::UNIX_EPOCH + Duration::from_secs(exact.as_secs())
}

fn read(world: &World, name: &Name) -> Option<(Snapshot, CancellationToken)> {
    let objects = world.server.documents.0.lock();
    let object = objects.get(name)?;
    let mut snapshot = Snapshot::new(object.version.clone(), Some(object.body.clone().into_bytes()));
    (snapshot.now, snapshot.stamp) = (Some(server_time(world)), Some(object.stamp));
    Some((snapshot, object.replaced.clone()))
}

fn write(world: &World, expected: Option<&Version>, document: &Document) -> Outcome {
    let mut objects = world.server.documents.0.lock();
    if objects.get(document.name()).map(|object| &object.version) != expected {
        return Outcome::Conflict;
    }
    let (body, mut hasher) = (document.to_json(), DefaultHasher::new());
    body.hash(&mut hasher);
    let version = Version::new(hasher.finish().to_string());
    let object = Object {
        body,
        version: version.clone(),
        stamp: server_time(world),
        replaced: CancellationToken::new(),
    };
    if let Some(before) = objects.insert(document.name().clone(), object) {
        before.replaced.cancel();
    }
    if let Some(holder) = document.holder() {
        world.claims.arrives(world, document.name(), holder.owner);
    }
    Outcome::Written { version, token_floor: Some(0) }
}

#[async_trait]
impl Store for RemoteStore {
    async fn read(&self, name: &Name) -> Result<Option<Snapshot>> {
        let sent = name.clone();
        self.0.send(name, &[], move |world| Some(read(world, &sent)?.0)).await
    }

    async fn create(&self, name: &Name, document: &Document) -> Result<Outcome> {
        let document = document.clone();
        self.0.send(name, &[], move |world| write(world, None, &document)).await
    }

    async fn replace(
        &self,
        name: &Name,
        version: &Version,
        document: &Document,
        _: Change,
    ) -> Result<Outcome> {
        let (version, document) = (version.clone(), document.clone());
        self.0.send(name, &[], move |world| write(world, Some(&version), &document)).await
    }

    async fn watch(&self, name: &Name) -> Result<Option<Box<dyn Watch>>> {
        let changed = CancellationToken::new();
        changed.cancel();
        Ok(Some(Box::new(RemoteWatch { wire: self.0.clone(), name: name.clone(), changed })))
    }

    /// Lists the locks without using the simulated network. Only the simulation's checks call this method, and they run
    /// on the server's own machine.
    async fn list(&self, _prefix: &str) -> Result<Vec<Snapshot>> {
        let world = &self.0.world;
        let names: Vec<_> = world.server.documents.0.lock().keys().cloned().collect();
        Ok(names.iter().filter_map(|name| Some(read(world, name)?.0)).collect())
    }
}

#[async_trait]
impl Watch for RemoteWatch {
    async fn next(&mut self) -> Result<Option<Snapshot>> {
        self.changed.cancelled().await;
        let state = read(&self.wire.world, &self.name);
        self.wire.notification(&self.name).await?;
        Ok(state.map(|(snapshot, replaced)| {
            self.changed = replaced;
            snapshot
        }))
    }
}
