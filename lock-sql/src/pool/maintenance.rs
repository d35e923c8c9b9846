//! The timer that closes the connections which a pool no longer needs, and keeps the last one alive.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use lock_core::backend::Moment;
use tokio::time::sleep;

use super::{Connector, Idle, Pool};

const INTERVAL: Duration = Duration::from_secs(1);

/// A connection that was idle for this long is closed, unless it is the last one of an active pool.
const MAX_IDLE: Duration = Duration::from_secs(2);

/// How often an idle connection is tested. This also tells firewalls and the server that the client is still alive.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The shortest time for which a pool stays active, so that short leases do not cause frequent logins.
const MIN_ACTIVE: Duration = Duration::from_secs(10);

/// Maintains a pool for as long as it exists.
pub(super) async fn run<C: Connector>(pool: Weak<Pool<C>>) {
    loop {
        sleep(INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.suspend_or_resume().await;
        pool.maintain_idle_connections();
    }
}

impl<C: Connector> Pool<C> {
    /// Keeps this pool active for at least this long. Afterwards the pool is suspended, and closes even its last
    /// connection. A pool on which this is never called stays active.
    pub(crate) fn keep_active(&self, length: Duration) {
        let until = Moment::now() + length.max(MIN_ACTIVE);
        let mut state = self.state.lock();
        state.active_until = state.active_until.max(Some(until));
    }

    /// Returns `true` if requests should use another pool.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Relaxed)
    }

    async fn suspend_or_resume(self: &Arc<Self>) {
        let has_expired = self.state.lock().active_until.is_some_and(|until| until <= Moment::now());
        if has_expired && !self.borrows() {
            self.is_suspended.store(true, Relaxed);
        } else if self.is_suspended()
            // While the server is full, requests must keep using the pool that has a connection.
            && let Ok(connection) = self.checkout().await
        {
            connection.put_back();
            self.is_suspended.store(false, Relaxed);
        }
    }

    fn maintain_idle_connections(self: &Arc<Self>) {
        let keep = usize::from(!self.is_suspended() && !self.borrows());
        while let Some(connection) = self.take_oldest(MAX_IDLE, keep) {
            self.close_in_background(connection);
        }
        // A dead connection is replaced only by the next request, so an idle client never wakes a paused database.
        if let Some(connection) = self.take_oldest(KEEPALIVE_INTERVAL, 0) {
            self.test_in_background(connection);
        }
    }

    /// Takes a connection that has been idle for at least `age`, unless fewer than `keep` would remain.
    fn take_oldest(&self, age: Duration, keep: usize) -> Option<C::Connection> {
        let is_old = |idle: &Idle<_>| Moment::now().saturating_since(idle.since) >= age;
        let idle = &mut self.state.lock().idle;
        (idle.len() > keep && is_old(&idle[0])).then(|| idle.remove(0).connection)
    }
}
