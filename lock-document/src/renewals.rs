use std::collections::HashMap;

use lock_core::backend::{Mutex, Owner};
use tokio::sync::watch;

/// The renewals of this process that are under way.
///
/// A holder's records and its renewals replace the same document. On a slow store, one record after the other would
/// make each try of a renewal conflict, so records wait. A renewal never waits: the runtime of a record may be blocked.
#[derive(Debug, Default)]
pub(crate) struct RenewalsUnderWay(Mutex<HashMap<Owner, watch::Receiver<()>>>);

/// A renewal is under way until this is dropped.
pub(crate) struct Renewing<'a> {
    all: &'a RenewalsUnderWay,
    owner: Owner,
    _ended: watch::Sender<()>,
}

impl RenewalsUnderWay {
    pub(crate) fn begin(&self, owner: Owner) -> Renewing<'_> {
        let (_ended, end) = watch::channel(());
        self.0.lock().insert(owner, end);
        Renewing { all: self, owner, _ended }
    }

    /// Waits for the end of the claim's renewal. Returns `false` if there is none.
    pub(crate) async fn wait_for(&self, owner: Owner) -> bool {
        let Some(mut end) = self.0.lock().get(&owner).cloned() else { return false };
        // It ends with an error when the sender is dropped.
        let _ = end.changed().await;
        true
    }
}

impl Drop for Renewing<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.owner);
    }
}
