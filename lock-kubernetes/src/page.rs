//! One page of a list of Leases.

use serde::Deserialize;

use crate::lease::Lease;

/// How many Leases one request lists.
pub(crate) const PAGE: u32 = 250;

#[derive(Deserialize)]
pub(crate) struct Page {
    pub(crate) metadata: PageMetadata,
    pub(crate) items: Vec<Lease>,
}

#[derive(Deserialize)]
pub(crate) struct PageMetadata {
    /// The continuation token, which is empty on the last page. It needs no escaping in a URL.
    #[serde(default, rename = "continue")]
    pub(crate) next: String,
}
