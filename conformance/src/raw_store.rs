use std::sync::Arc;

use lock_core::{Name, backend::Claim};
use lock_document::{Change, Document, Outcome, Snapshot, Store, StoreOptions, Version, testing};

use crate::{failure::Failure, mutants, raw_client::RawClient};

/// The store behind a client's backend, with helpers that check for expected answers.
#[derive(Debug)]
pub(crate) struct RawStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) options: StoreOptions,
    pub(crate) client: RawClient,
}

impl RawStore {
    /// Returns the store behind the client's backend, or `None` if the backend has no store. The claim `unused` must
    /// never have been sent.
    pub(crate) async fn behind(client: RawClient, unused: &Claim) -> Result<Option<Self>, Failure> {
        let found = client.answer(|| testing::find_store(&*client.backend, unused)).await?;
        Ok(found.map(|(store, options)| Self { store: mutants::wrap_store(store), options, client }))
    }

    pub(crate) async fn read(&self, name: &Name) -> Result<Option<Snapshot>, Failure> {
        self.client.history.step();
        self.client.answer(|| self.store.read(name)).await
    }

    /// Reads a lock that must have exactly this document.
    pub(crate) async fn has(&self, document: &Document, when: &str) -> Result<Snapshot, Failure> {
        let (expected, found) = (document.to_json(), self.read(document.name()).await?);
        let describe =
            |body: &[u8]| format!("{} bytes `{:.200}…`", body.len(), String::from_utf8_lossy(body));
        let seen = match found {
            Some(snapshot) if snapshot.body.as_deref() == Some(expected.as_bytes()) => return Ok(snapshot),
            Some(Snapshot { body: Some(body), .. }) => describe(&body),
            _ => "no document".into(),
        };
        Err(Failure::new(format!(
            "{when}: expected to read {}, but saw {seen}",
            describe(expected.as_bytes())
        )))
    }

    /// Replaces the given version of the document, or creates the document if `version` is `None`.
    pub(crate) async fn write(
        &self,
        version: Option<&Version>,
        document: &Document,
        change: Change,
    ) -> lock_core::Result<Outcome> {
        match version {
            Some(version) => self.store.replace(document.name(), version, document, change).await,
            None => self.store.create(document.name(), document).await,
        }
    }

    /// Sends a write whose condition does not hold. It can be repeated, because it must have no effect.
    pub(crate) async fn write_in_vain(
        &self,
        version: Option<&Version>,
        document: &Document,
        change: Change,
    ) -> Result<Outcome, Failure> {
        self.client.answer(|| self.write(version, document, change)).await
    }

    /// Sends a write whose condition holds, and returns the new version.
    pub(crate) async fn written(
        &self,
        version: Option<&Version>,
        document: &Document,
        change: Change,
    ) -> Result<Version, Failure> {
        match decided(self.write(version, document, change).await)? {
            Outcome::Written { version, .. } => Ok(version),
            Outcome::Conflict => Err(Failure::new(format!(
                "expected Written for Change::{change:?} on the current version, {version:?}, but saw Conflict"
            ))),
        }
    }
}

/// Unwraps the answer to a write that cannot be repeated. If its outcome is unknown, the case ends as not tested.
#[track_caller]
pub(crate) fn decided<T>(answer: lock_core::Result<T>) -> Result<T, Failure> {
    match answer {
        Err(error) if error.is_transient() => {
            Err(Failure::stalled(format!("a write got no answer: {error}")))
        }
        answer => Ok(answer?),
    }
}
