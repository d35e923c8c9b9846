//! The timer task that closes a pool's surplus connections, and keeps its reserved connection alive.
//!
//! A backend *reserves* a connection in a pool for as long as a lock may depend on it. Without a reservation, the
//! background pool merely keeps its last connection. The application's pool is *suspended* instead: it closes all of
//! its connections, and requests use the background pool until it has resumed.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use lock_core::{ErrorKind, backend::Moment};
use tokio::{sync::Notify, time::timeout};

use super::{Connector, Idle, Pool, PooledConnection};

const INTERVAL: Duration = Duration::from_secs(1);

/// How long a connection may be idle before it is closed, unless it is one of the last [`FEW`].
const MAX_IDLE: Duration = Duration::from_secs(2);

/// A pool keeps this many idle connections for [`MAX_IDLE_OF_FEW`], so that frequent bursts need no logins. With a
/// longer time, a dozen clients with occasional bursts would use up PostgreSQL's connections.
const FEW: usize = 6;
const MAX_IDLE_OF_FEW: Duration = Duration::from_secs(6);

/// How often an idle connection is tested. This also tells firewalls and the server that the client is still alive.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The shortest reservation, and the pause after a failed login. Both keep the timer from logging in frequently.
const LOGIN_INTERVAL: Duration = Duration::from_secs(10);

/// A client that has taken this many locks counts as busy. A run of the command takes only one or two.
const MANY_GRANTS: u32 = 16;

/// Maintains a pool for as long as it exists.
pub(super) async fn run<C: Connector>(pool: Weak<Pool<C>>, resumed: Arc<Notify>) {
    let mut next_login = Moment::now();
    loop {
        let other_has_resumed = timeout(INTERVAL, resumed.notified()).await.is_ok();
        let Some(pool) = pool.upgrade() else { return };
        if other_has_resumed {
            pool.shrink_to_one_connection().await;
        }
        if next_login <= Moment::now() && pool.lacks_reserved_connection() {
            let is_optional = pool.state.lock().may_suspend;
            if is_optional && pool.connector.is_refused().await {
                pool.is_suspended.store(true, Relaxed);
            } else if let Err(error) = pool.checkout().await.map(PooledConnection::put_back) {
                pool.is_suspended.fetch_or(is_optional && error.kind() == ErrorKind::Denied, Relaxed);
                next_login = Moment::now() + LOGIN_INTERVAL;
            } else {
                pool.is_suspended.store(false, Relaxed);
                if pool.state.lock().grants_before_resuming.take_if(|left| *left == 0).is_some() {
                    resumed.notify_waiters();
                }
            }
        }
        pool.maintain_idle_connections();
    }
}

impl<C: Connector> Pool<C> {
    /// Makes this pool keep a working connection for at least this long.
    pub(crate) fn reserve(&self, length: Duration) {
        let until = Moment::now() + length.max(LOGIN_INTERVAL);
        let mut state = self.state.lock();
        state.reserved_until = state.reserved_until.max(until);
        state.is_closed = false;
    }

    /// Lets this pool suspend itself whenever it has no reservation, starting a few seconds from now.
    pub(crate) fn allow_suspension(&self) {
        self.reserve(Duration::ZERO);
        self.state.lock().may_suspend = true;
    }

    /// Closes this pool's connections, and keeps it suspended until the client has taken many locks.
    ///
    /// A pooler in session mode has few sessions, and each connection occupies one. A second connection is then worth
    /// its session only for a busy client.
    pub async fn suspend_until_busy(&self) {
        self.state.lock().grants_before_resuming = Some(MANY_GRANTS);
        self.is_suspended.store(true, Relaxed);
        self.close_idle_gracefully().await;
    }

    /// Counts a lock that the client has taken, and reserves a connection for the length of its lease.
    pub(crate) fn granted(&self, lease: Duration) {
        self.reserve(lease);
        if let Some(left) = &mut self.state.lock().grants_before_resuming {
            *left = left.saturating_sub(1);
        }
    }

    /// Returns `true` if requests should use the background pool.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Relaxed)
    }

    fn is_reserved(&self) -> bool {
        Moment::now() < self.state.lock().reserved_until
    }

    fn lacks_reserved_connection(&self) -> bool {
        let is_needed = self.is_reserved() && !self.borrows();
        let state = self.state.lock();
        let is_empty = state.idle.is_empty() && self.in_use.is_empty();
        is_needed
            && !state.is_closed
            && matches!(state.grants_before_resuming, None | Some(0))
            && (is_empty || self.is_suspended())
    }

    pub(super) fn maintain_idle_connections(self: &Arc<Self>) {
        if !self.is_reserved() && !self.borrows() && self.state.lock().may_suspend {
            self.is_suspended.store(true, Relaxed);
        }
        let (few, last) = if self.is_suspended() || self.borrows() { (0, 0) } else { (FEW, 1) };
        while let Some(connection) =
            self.take_oldest(MAX_IDLE, few).or_else(|| self.take_oldest(MAX_IDLE_OF_FEW, last))
        {
            self.close_in_background(connection);
        }
        // Send a keepalive only if a lock may depend on the connection, or the server ends idle sessions. Needless
        // keepalives would keep a serverless database from pausing.
        if (self.is_reserved() || self.connector.has_idle_timeout())
            && let Some(connection) = self.take_oldest(KEEPALIVE_INTERVAL, 0)
        {
            self.test_in_background(connection);
        }
    }

    /// Closes the connections that the background pool has opened for the application's requests. Otherwise both pools
    /// would hold enough of a pooler's sessions for a whole burst.
    async fn shrink_to_one_connection(&self) {
        let _ = timeout(INTERVAL, self.in_use.wait()).await;
        while let Some(connection) = self.take_oldest(Duration::ZERO, 1) {
            self.close_in_background(connection);
        }
    }

    /// Takes a connection that has been idle for at least `age`, unless fewer than `keep` would remain.
    fn take_oldest(&self, age: Duration, keep: usize) -> Option<C::Connection> {
        let is_old = |idle: &Idle<_>| Moment::now().saturating_since(idle.since) >= age;
        let idle = &mut self.state.lock().idle;
        (idle.len() > keep && is_old(&idle[0])).then(|| idle.remove(0).connection)
    }
}
