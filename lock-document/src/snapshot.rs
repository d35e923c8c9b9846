use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use lock_core::Name;

/// What a [`Store`](crate::Store) has read. Make it with [`new`](Self::new), and set what else the server tells.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The version of the document.
    pub version: Version,
    /// The text of [`Document::to_json`](crate::Document::to_json). `None` if another program has made the object, and
    /// polylock has never written to it.
    pub body: Option<Vec<u8>>,
    /// The server's time when it answered, rounded down to the [resolution](crate::StoreOptions::resolution).
    pub now: Option<SystemTime>,
    /// The server's time of the last write, or of the last grant or renewal, rounded down in the same way.
    ///
    /// Without it, or without `now`, a lease only ends after this process has seen the same version for a whole lease.
    pub stamp: Option<SystemTime>,
    /// The least fencing token for a grant that replaces this version. It lets tokens grow after a document was deleted.
    pub token_floor: u64,
    /// Whom the server names as the holder, outside the body.
    pub occupant: Occupant,
    /// The name of the lock. Only [`Store::list`](crate::Store::list) needs it, for an object without a body.
    pub name: Option<Name>,
}

impl Snapshot {
    /// A snapshot without times and without a floor for the token.
    #[must_use]
    pub fn new(version: Version, body: Option<Vec<u8>>) -> Self {
        Self {
            version,
            body,
            now: None,
            stamp: None,
            token_floor: 0,
            occupant: Occupant::AsInDocument,
            name: None,
        }
    }
}

/// The holder according to a field that other programs write too, such as `holderIdentity` of a Kubernetes Lease.
///
/// It overrules the document, which those programs leave as it is when they take the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// The store has no such field.
    AsInDocument,
    /// The field is empty, so the lock is free.
    Nobody,
    /// The document's holder if this is its [identity](crate::Holder::identity), else another program.
    Named {
        /// The content of the field.
        identity: String,
        /// How long the lock stays taken after the [stamp](Snapshot::stamp).
        lease: Duration,
        /// When the lock was taken, for people.
        since: Option<SystemTime>,
    },
}

/// Identifies one state of a document, such as an ETag. Only the store interprets it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version(Arc<str>);

impl Version {
    /// Makes a version of the server's text.
    #[must_use]
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The server's text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
