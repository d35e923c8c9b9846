use std::collections::HashMap;

use lock_core::backend::{Mutex, Owner};
use tokio::sync::watch;

/// The renewals that this process has in flight.
///
/// A holder's record writes and renewals replace the same document. On a slow store, a series of record writes could
/// make every try of a renewal conflict, so record writes wait for renewals. A renewal never waits for a record write,
/// which may be stuck on a blocked runtime.
#[derive(Debug, Default)]
pub(crate) struct RenewalsInFlight(Mutex<HashMap<Owner, watch::Receiver<()>>>);

/// Marks a renewal as in flight until this guard is dropped.
pub(crate) struct Renewing<'a> {
    all: &'a RenewalsInFlight,
    owner: Owner,
    _ended: watch::Sender<()>,
}

impl RenewalsInFlight {
    pub(crate) fn begin(&self, owner: Owner) -> Renewing<'_> {
        let (_ended, end) = watch::channel(());
        self.0.lock().insert(owner, end);
        Renewing { all: self, owner, _ended }
    }

    /// Waits for this owner's renewal to end. Returns `false` if no renewal is in flight.
    pub(crate) async fn wait_for(&self, owner: Owner) -> bool {
        let Some(mut end) = self.0.lock().get(&owner).cloned() else { return false };
        // Nothing is ever sent, so `changed` returns only when the sender is dropped.
        let _ = end.changed().await;
        true
    }
}

impl Drop for Renewing<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.owner);
    }
}
