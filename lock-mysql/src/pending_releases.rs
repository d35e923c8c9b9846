use std::{collections::HashMap, time::Duration};

use lock_core::{Name, backend::Mutex};
use tokio::{sync::oneshot, time::timeout};

/// After this time the release has most probably locked the row, even if it is not answered yet.
const WAIT_AT_MOST: Duration = Duration::from_millis(1);

/// The releases of this process that are not answered yet.
///
/// The next task that wants the lock asks on another connection, so its request could arrive before the release. It
/// would enter the queue then, which costs two transactions. Waiting only saves that work: every order is correct.
#[derive(Debug, Default)]
pub(crate) struct PendingReleases(Mutex<HashMap<Name, oneshot::Receiver<()>>>);

/// A release that is pending until this is dropped.
pub(crate) struct PendingRelease<'a> {
    all: &'a PendingReleases,
    name: &'a Name,
    _ended: oneshot::Sender<()>,
}

impl PendingReleases {
    pub(crate) fn begin<'a>(&'a self, name: &'a Name) -> PendingRelease<'a> {
        let (_ended, end) = oneshot::channel();
        self.0.lock().insert(name.clone(), end);
        PendingRelease { all: self, name, _ended }
    }

    /// Waits a moment for a pending release of this lock, unless somebody else has waited for it.
    pub(crate) async fn wait_for(&self, name: &Name) {
        let Some(end) = self.0.lock().remove(name) else { return };
        let _ = timeout(WAIT_AT_MOST, end).await;
    }
}

impl Drop for PendingRelease<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(self.name);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_acquire_waits_a_moment_for_the_release_of_the_same_lock() {
        let (releases, name) = (PendingReleases::default(), Name::new("a").unwrap());
        let release = releases.begin(&name);
        assert!(releases.wait_for(&Name::new("b").unwrap()).now_or_never().is_some());
        let mut waiting = Box::pin(releases.wait_for(&name));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(release);
        assert!(waiting.now_or_never().is_some());

        drop(releases.begin(&name));
        assert!(releases.0.lock().is_empty());

        let (_unanswered, start) = (releases.begin(&name), Instant::now());
        releases.wait_for(&name).await;
        assert_eq!(start.elapsed(), WAIT_AT_MOST);
    }
}
