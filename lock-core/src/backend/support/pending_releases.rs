use std::{collections::HashMap, time::Duration};

use tokio::{runtime::Handle, sync::oneshot, time::timeout};

use crate::{Name, backend::Mutex};

/// The longest wait for a pending release. By then, the release has most probably taken effect, even if its answer has
/// not arrived.
const WAIT_AT_MOST: Duration = Duration::from_millis(1);

/// Tracks the releases that are in flight, for backends with a pool of connections or threads.
///
/// In a pool, the next task's acquire can overtake a release and find the lock busy, which costs extra requests.
/// Waiting for the release is only an optimisation, because either order is correct.
#[derive(Debug, Default)]
pub struct PendingReleases(Mutex<HashMap<Name, oneshot::Receiver<()>>>);

/// A guard that marks a release as pending until dropped.
#[derive(Debug)]
pub struct PendingRelease<'a> {
    all: &'a PendingReleases,
    name: &'a Name,
    _ended: oneshot::Sender<()>,
}

impl PendingReleases {
    /// Records that a release of this lock is about to be sent.
    #[must_use = "the release counts as answered when this is dropped"]
    pub fn begin<'a>(&'a self, name: &'a Name) -> PendingRelease<'a> {
        let (_ended, end) = oneshot::channel();
        self.0.lock().insert(name.clone(), end);
        PendingRelease { all: self, name, _ended }
    }

    /// Waits up to 1 ms for a pending release of this lock. Only the first caller waits.
    ///
    /// The timeout runs on the runtime `timers`, because the caller's runtime may have timers disabled.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, it still counts as the first caller, so later callers do not wait for this release.
    pub async fn wait_for(&self, name: &Name, timers: &Handle) {
        let Some(end) = self.0.lock().remove(name) else { return };
        let end = {
            let _inside = timers.enter();
            timeout(WAIT_AT_MOST, end)
        };
        let _ = end.await;
    }
}

impl Drop for PendingRelease<'_> {
    fn drop(&mut self) {
        self.all.0.lock().remove(self.name);
    }
}

#[cfg(test)]
mod tests {
    use tokio::{task::yield_now, time::Instant};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_acquire_waits_a_moment_for_the_release_of_the_same_lock() {
        let (releases, name) = (PendingReleases::default(), Name::new("a").unwrap());
        let waited = async |name: &Name| {
            let start = Instant::now();
            releases.wait_for(name, &Handle::current()).await;
            start.elapsed()
        };
        let release = releases.begin(&name);
        assert_eq!(waited(&Name::new("b").unwrap()).await, Duration::ZERO);
        let answer = async {
            yield_now().await;
            drop(release);
        };
        assert_eq!(tokio::join!(waited(&name), answer).0, Duration::ZERO);

        drop(releases.begin(&name));
        assert!(releases.0.lock().is_empty());

        let _unanswered = releases.begin(&name);
        assert_eq!(waited(&name).await, WAIT_AT_MOST);
    }
}
