use lock_core::Name;
use serde::{Deserialize, Serialize};

use super::Entry;

/// A grant of the lock. The lease says whether the owner still holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) name: String,
    pub(crate) token: u64,
    pub(crate) owner: String,
    pub(crate) label: String,
    /// When the lock was granted, in seconds since 1970.
    pub(crate) granted_at: Option<u64>,
    /// The boot ID that the owner's process saw. A container may have its own.
    pub(crate) boot: String,
    /// Whether the holders are in the claims file, and the lease covers all of them. This flag is not part of the
    /// lease, because an older polylock drops unknown fields when it marks a lease as evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) shared: bool,
}

impl Grant {
    pub(crate) fn new(name: &Name, holder: &Entry, boot: &str) -> Self {
        Self {
            name: name.as_str().into(),
            token: holder.lease.token,
            owner: holder.owner.to_hex(),
            label: holder.label.clone(),
            granted_at: holder.added_at,
            boot: boot.into(),
            shared: !holder.is_exclusive(),
        }
    }

    /// Returns the index of the page that stores this grant.
    pub(crate) fn page(&self) -> usize {
        usize::from(self.token % 2 == 1)
    }
}
