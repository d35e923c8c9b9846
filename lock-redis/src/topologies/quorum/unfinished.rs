use std::{collections::HashMap, future::Future, time::Duration};

use lock_core::backend::{Mutex, Owner};
use tokio::{runtime::Handle, task::JoinSet, time::timeout};
use tokio_util::task::TaskTracker;

/// How long a request may continue in the background. This is enough to connect to a server on another continent, and
/// to resend a script after `NOSCRIPT`.
const TIME_TO_FINISH: Duration = Duration::from_secs(2);

/// Finished claims are removed from the map when its size has doubled and grown by this many more.
const FINISHED_CLAIMS: usize = 64;

/// Requests that continue in the background after a majority of the servers have answered.
///
/// A distant server always answers last. If we cancelled its requests, it would never receive a request that needs a
/// new connection or a second round trip, and its connections would count as unresponsive.
pub(super) struct Unfinished {
    runtime: Handle,
    state: Mutex<State>,
    tracker: TaskTracker,
}

#[derive(Default)]
struct State {
    claims: HashMap<Owner, JoinSet<()>>,
    /// The size of `claims` that triggers the next cleanup.
    clean_at: usize,
}

impl Unfinished {
    /// Creates an empty set whose requests run on `runtime`. Dropping the set cancels them.
    pub(super) fn new(runtime: Handle) -> Self {
        let tracker = TaskTracker::new();
        // Close the tracker now, because `TaskTracker::wait` would otherwise never return. A closed tracker still
        // accepts tasks.
        tracker.close();
        Self { runtime, state: Mutex::default(), tracker }
    }

    /// Continues the requests of this owner's claim in the background.
    pub(super) fn add(&self, owner: Owner, requests: impl Future<Output = ()> + Send + 'static) {
        let State { claims, clean_at } = &mut *self.state.lock();
        if claims.len() >= *clean_at {
            claims.retain(|_, tasks| {
                remove_ended(tasks);
                !tasks.is_empty()
            });
            *clean_at = 2 * claims.len() + FINISHED_CLAIMS;
        }
        let tasks = claims.entry(owner).or_default();
        remove_ended(tasks);
        let limited = async { timeout(TIME_TO_FINISH, requests).await.unwrap_or_default() };
        tasks.spawn_on(self.tracker.track_future(limited), &self.runtime);
    }

    /// Cancels the requests of this owner's claim. They send nothing after this returns, so they cannot arrive after
    /// the claim's next request.
    pub(super) async fn stop(&self, owner: Owner) {
        let tasks = self.state.lock().claims.remove(&owner);
        if let Some(mut tasks) = tasks {
            tasks.shutdown().await;
        }
    }

    /// Waits until all requests have ended.
    pub(super) async fn wait(&self) {
        self.tracker.wait().await;
    }
}

fn remove_ended(tasks: &mut JoinSet<()>) {
    while tasks.try_join_next().is_some() {}
}
