use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt, stream};
use lock_core::{
    Error, ErrorKind, Name, Result,
    backend::{Finding, ServerInfo, TlsMode, round_trip_done},
};
use lock_document::{Change, Document, Outcome, Snapshot, Store, Version};
use object_store::{PutMode, UpdateVersion, path::Path};

use crate::{clock::ServerClock, error::Action, http::Origin, keys::Keys, objects::Objects};

/// How many objects a list of locks reads at once.
const READS_AT_ONCE: usize = 16;

/// Keeps the document of each lock in an object. Its version is the ETag.
#[derive(Clone, Debug)]
pub(crate) struct S3Store {
    pub(crate) objects: Objects,
    pub(crate) keys: Keys,
    /// `None` for a store of the application.
    pub(crate) tls: Option<TlsMode>,
    pub(crate) server: Arc<Server>,
}

/// What all clients of one backend have learnt about the server.
#[derive(Debug, Default)]
pub(crate) struct Server {
    clock: ServerClock,
    is_minio: AtomicBool,
}

impl S3Store {
    /// Checks that the store refuses two writes whose conditions do not hold. Each may take as long as `limit`.
    pub(crate) async fn probe(&self, limit: Duration) -> Result<()> {
        let place = &self.objects.context.place;
        let is_written = async |mode: PutMode| {
            let write =
                self.objects.repeating(|| self.objects.put(self.keys.probe(), "{}".into(), mode.clone()));
            let written = tokio::time::timeout(limit, write).await.map_err(|_| {
                let text = format!("no answer from {place} within {limit:?} (the option `connect_timeout`)");
                Error::new(ErrorKind::Unavailable, text)
            })?;
            written.map(|result| result.is_some())
        };
        let ignored = if is_written(PutMode::Create).await? && is_written(PutMode::Create).await? {
            "If-None-Match"
        } else if is_written(if_match(&format!("\"{:032}\"", 0))).await? {
            "If-Match"
        } else {
            return Ok(());
        };
        let text = format!(
            "{place} ignores conditional writes ({ignored}), so several clients would get the same lock; use another store"
        );
        Err(Error::new(ErrorKind::Unsupported, text))
    }

    async fn snapshot(&self, key: Path) -> Result<Option<Snapshot>> {
        let Some(object) = self.objects.get(key).await? else { return Ok(None) };
        let now = self.learn(&object.origin).await?;
        let mut snapshot = Snapshot::new(self.version(object.meta.e_tag)?, Some(object.body));
        (snapshot.now, snapshot.token_floor) = (Some(now), token_floor(now));
        // object_store gives 1970 for a missing `Last-Modified`, which would end every lease.
        snapshot.stamp =
            Some(object.meta.last_modified.into()).filter(|stamp| *stamp > SystemTime::UNIX_EPOCH);
        Ok(Some(snapshot))
    }

    async fn write(&self, name: &Name, document: &Document, mode: PutMode) -> Result<Outcome> {
        let Some(result) = self.objects.put(self.keys.lock(name), document.to_json(), mode).await? else {
            return Ok(Outcome::Conflict);
        };
        let origin = result.extensions.get::<Origin>();
        origin.inspect(|origin| self.note_product(origin));
        let token_floor = origin.and_then(|origin| origin.date).map(token_floor);
        Ok(Outcome::Written { version: self.version(result.e_tag)?, token_floor })
    }

    /// Returns the server's time.
    async fn learn(&self, origin: &Origin) -> Result<SystemTime> {
        self.note_product(origin);
        match origin.date {
            Some(date) => Ok(date),
            None => self.server.clock.now(&self.objects, self.keys.clock()).await,
        }
    }

    fn note_product(&self, origin: &Origin) {
        if origin.product.as_ref().is_some_and(|product| product.starts_with("MinIO")) {
            self.server.is_minio.store(true, Relaxed);
        }
    }

    /// The error is transient, because a write has taken effect.
    fn version(&self, e_tag: Option<String>) -> Result<Version> {
        e_tag.map(Version::new).ok_or_else(|| {
            Error::new(ErrorKind::Unavailable, format!("{:?} has answered without an ETag", self.objects))
        })
    }
}

#[async_trait]
impl Store for S3Store {
    /// There is no lasting connection, so after a failure a read must show that the store is back.
    async fn ready(&self) -> Result<()> {
        if self.objects.is_failing() {
            self.objects.get(self.keys.probe()).await?;
        }
        Ok(())
    }

    async fn read(&self, name: &Name) -> Result<Option<Snapshot>> {
        self.snapshot(self.keys.lock(name)).await
    }

    async fn create(&self, name: &Name, document: &Document) -> Result<Outcome> {
        self.write(name, document, PutMode::Create).await
    }

    async fn replace(
        &self,
        name: &Name,
        version: &Version,
        document: &Document,
        change: Change,
    ) -> Result<Outcome> {
        // MinIO ignores `If-Match` for a missing object, so a renewal would bring back a lock that was deleted.
        let must_look = change == Change::Renewal && self.server.is_minio.load(Relaxed);
        if must_look {
            if self.objects.get(self.keys.lock(name)).await?.is_none() {
                return Ok(Outcome::Conflict);
            }
            round_trip_done();
        }
        self.write(name, document, if_match(version.as_str())).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Snapshot>> {
        let mut keys = self.objects.list(self.keys.prefix.clone()).await?;
        keys.retain(|key| Keys::may_be_lock(key, prefix));
        let reads = stream::iter(keys).map(|key| self.snapshot(key)).buffer_unordered(READS_AT_ONCE);
        Ok(reads.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// The probe has shown the right to write.
    async fn server_info(&self) -> Result<ServerInfo> {
        let mut info = ServerInfo::new(None, self.tls);
        let read = self.objects.get(self.keys.probe()).await;
        let read = read.map(|probe| info.version = probe.and_then(|probe| probe.origin.product));
        // Nothing is below this key, so the list is short.
        let list = self.objects.list(self.keys.probe()).await.map(drop);
        for (result, action, problem) in [
            (read, Action::Read, "these keys may not read locks"),
            (list, Action::List, "these keys may not list locks, nor on AWS acquire one that was never used"),
        ] {
            match result {
                Err(error) if error.kind() == ErrorKind::Denied => {
                    info.findings.push(Finding::error(problem, self.objects.context.grant(action)));
                }
                result => result?,
            }
        }
        Ok(info)
    }
}

fn if_match(e_tag: &str) -> PutMode {
    PutMode::Update(UpdateVersion { e_tag: Some(e_tag.into()), version: None })
}

/// The server's time in microseconds. With it, tokens grow after an object was deleted, from the next second on.
fn token_floor(now: SystemTime) -> u64 {
    let micros = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros();
    u64::try_from(micros).unwrap_or_default()
}
