use std::{sync::Arc, time::Duration};

use lock_core::{__private::unless_busy, Lock, Locks, Name};
use tokio_util::task::AbortOnDropHandle;

use crate::{held::Held, history::History, link::Link};

/// A [`Locks`] client that reaches the server through its own [`Link`].
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) locks: Locks,
    pub(crate) link: Link,
    pub(crate) history: Arc<History>,
}

impl Client {
    pub(crate) fn lock(&self, name: &Name) -> Lock {
        self.locks.lock(name.as_str()).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits for the lock, and records the hold in the history.
    pub(crate) async fn acquire(&self, name: &Name) -> lock_core::Result<Held> {
        let guard = self.lock(name).acquire().await?;
        Ok(Held::new(guard, &self.history))
    }

    /// Spawns a task that waits for the lock. Dropping the handle cancels the wait.
    pub(crate) fn start_waiting(self: &Arc<Self>, name: &Name) -> Waiting {
        let (client, name) = (self.clone(), name.clone());
        AbortOnDropHandle::new(tokio::spawn(async move { client.acquire(&name).await }))
    }

    /// Like `start_waiting`, but returns once the client has sent a request. If the client is otherwise idle, that
    /// request is its first attempt to acquire the lock.
    pub(crate) async fn waiting(self: &Arc<Self>, name: &Name) -> Waiting {
        let before = self.link.requests().total;
        let waiting = self.start_waiting(name);
        self.link.sent(|requests| requests.total > before).await;
        waiting
    }

    /// Tries to acquire the lock once. Returns `None` if the lock is busy.
    pub(crate) async fn try_acquire(&self, name: &Name) -> lock_core::Result<Option<Held>> {
        let guard = unless_busy(self.lock(name).try_acquire().await)?;
        Ok(guard.map(|guard| Held::new(guard, &self.history)))
    }

    /// Waits for the lock with a timeout. Returns `None` if it is still busy.
    pub(crate) async fn acquire_within(
        &self,
        name: &Name,
        time_limit: Duration,
    ) -> lock_core::Result<Option<Held>> {
        let guard = unless_busy(self.lock(name).acquire_within(time_limit).await)?;
        Ok(guard.map(|guard| Held::new(guard, &self.history)))
    }
}

/// The handle of a task that waits for a lock.
pub(crate) type Waiting = AbortOnDropHandle<lock_core::Result<Held>>;
