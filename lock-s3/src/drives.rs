//! Protection against a MinIO with several drives.
//!
//! If too few drives agree on an object, MinIO calls it missing and lets any write replace it. That needs only one
//! drive that has missed the last write, and another that is away. A *marker* beside the object is written once, so
//! the drives keep agreeing on it, and it shows that the object must exist.

use std::{collections::HashMap, time::Duration};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Moment, Mutex, round_trip_done},
};
use object_store::{
    PutMode,
    client::{HttpRequest, HttpRequestBody},
    path::Path,
};

use crate::{
    client::Endpoint,
    hazards::Hazard,
    keys::Keys,
    objects::{Object, Objects},
    probe::Product,
    timeout::timeout_except_lookups,
};

/// For how long an object that this process has seen counts as existing. Its marker may have been written while a
/// drive was away, too. Not for ever, because people may delete both.
const MEMORY: Duration = Duration::from_secs(10 * 60);

/// How often the number of drives is asked for.
const TRIES: usize = 3;

/// A store whose "missing" cannot be trusted.
#[derive(Debug)]
pub(crate) struct SeveralDrives {
    pub(crate) hazard: Hazard,
    seen: Mutex<HashMap<Path, Seen>>,
}

#[derive(Debug)]
struct Seen {
    at: Moment,
    has_marker: bool,
}

impl SeveralDrives {
    /// Returns `None` for any other store. A proxy may hide that the server is MinIO, so all but Amazon's are asked.
    pub(crate) async fn detect(endpoint: &Endpoint, product: Product, limit: Duration) -> Option<Self> {
        if product == Product::Amazon {
            return None;
        }
        let ask = async {
            for _ in 1..TRIES {
                if let Some(answer) = write_quorum(endpoint).await {
                    return Some(answer);
                }
                tokio::time::sleep(limit / 50).await;
            }
            write_quorum(endpoint).await
        };
        let hazard = match timeout_except_lookups(limit, ask).await.flatten() {
            Some(Some(drives)) => (drives > 1).then_some(Hazard::SeveralDrives),
            Some(None) => (product == Product::Minio).then_some(Hazard::UnknownDrives),
            // Markers do no harm on another store.
            None => Some(Hazard::UnknownDrives),
        };
        hazard.map(|hazard| Self { hazard, seen: Mutex::default() })
    }

    /// Reads the object of a lock. It is an error if that is missing although there is a sign of it.
    pub(crate) async fn get(&self, objects: &Objects, keys: &Keys, key: &Path) -> Result<Option<Object>> {
        let object = match objects.get(key).await? {
            Some(object) => object,
            None if !self.was_seen(key) && !is_listed(objects, keys, key).await? => return Ok(None),
            // Another client may just have created it.
            None => objects.get(key).await?.ok_or_else(|| unreadable(objects, key))?,
        };
        self.note(key, false);
        Ok(Some(object))
    }

    /// Makes sure that an object which exists has its marker.
    pub(crate) async fn mark(&self, objects: &Objects, key: &Path) -> Result<()> {
        if !self.seen.lock().get(key).is_some_and(|seen| seen.has_marker) {
            objects.put(&Keys::marker(key), "{}".into(), PutMode::Create).await?;
            round_trip_done();
        }
        self.note(key, true);
        Ok(())
    }

    fn was_seen(&self, key: &Path) -> bool {
        let mut all = self.seen.lock();
        let is_recent = all.get(key).is_some_and(Seen::is_recent);
        if !is_recent {
            all.remove(key);
        }
        is_recent
    }

    fn note(&self, key: &Path, has_marker: bool) {
        let (mut all, at) = (self.seen.lock(), Moment::now());
        if all.len() == all.capacity() {
            all.retain(|_, seen| seen.is_recent());
            // So many more entries come before the next sweep that it costs little.
            let left = all.len();
            all.reserve(left);
        }
        let seen = all.entry(key.clone()).or_insert(Seen { at, has_marker });
        (seen.at, seen.has_marker) = (at, seen.has_marker || has_marker);
    }
}

impl Seen {
    fn is_recent(&self) -> bool {
        Moment::now() < self.at + MEMORY
    }
}

/// Returns `true` if the list has the object or its marker. A list needs fewer drives than a read, so it may even show
/// an object without a marker, such as one of polylock 0.1.2.
async fn is_listed(objects: &Objects, keys: &Keys, key: &Path) -> Result<bool> {
    round_trip_done();
    let is_listed = match objects.list(&keys.prefix, key.filename().unwrap_or_default(), None).await {
        Err(error) if error.kind() == ErrorKind::Denied => objects.get(&Keys::marker(key)).await?.is_some(),
        page => !page?.keys.is_empty(),
    };
    round_trip_done();
    Ok(is_listed)
}

fn unreadable(objects: &Objects, key: &Path) -> Error {
    let text = format!(
        "{objects:?} reports the object {key} as missing, but it existed before. MinIO does that without a read quorum, so \
         bring back its drives. Only if you know that the object was deleted, delete {} too; otherwise that can \
         give the lock a second holder",
        Keys::marker(key)
    );
    Error::new(ErrorKind::Unavailable, text)
}

/// Asks MinIO how many drives must take a write. The request needs no keys.
///
/// Returns `None` if the request has failed, and `Some(None)` if the store does not know the question.
async fn write_quorum(endpoint: &Endpoint) -> Option<Option<u32>> {
    let url = reqwest::Url::parse(&endpoint.url).ok()?.join("/minio/health/cluster").ok()?;
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.uri_mut() = url.as_str().parse().ok()?;
    let answer = endpoint.http.execute(request).await.ok()?;
    let drives =
        answer.headers().get("x-minio-write-quorum").and_then(|drives| drives.to_str().ok()?.parse().ok());
    let has_failed = matches!(answer.status().as_u16(), 408 | 429 | 500 | 502..);
    (drives.is_some() || !has_failed).then_some(drives)
}
