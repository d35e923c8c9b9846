//! Connections to the server, one for each request that is in flight.
//!
//! The server's connections are shared with the application, so a pool has only as many as its present work needs.
//! `checkout` queues the requests, `growth` decides when the queue justifies another connection, and `maintenance`
//! closes the connections that are no longer used.

mod checkout;
mod connector;
mod growth;
mod late_answer;
pub(crate) mod maintenance;
mod permits;
mod readiness;
#[cfg(test)]
mod tests;

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use lock_core::{
    Error,
    backend::{Moment, Mutex, SharedAttempt},
};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore},
    task::JoinHandle,
    time::timeout,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

pub use self::{checkout::PooledConnection, connector::Connector};
use self::{
    growth::{Growth, Pause},
    permits::Permits,
};

/// A connection that has been idle for this long is tested before use, because the server or a firewall may have closed
/// it.
const TEST_AFTER_IDLE: Duration = Duration::from_secs(5);

/// How long a connection waits for the answer to an abandoned request, as a multiple of [`Connector::timeout`].
const LATE_ANSWER_TIMEOUTS: u32 = 5;

/// A pool of connections that belong to the runtime on which the pool was created.
///
/// polylock does not use the pool of `sqlx`, because a cancelled request can leave its connection in any state. A
/// connection returns to this pool only if its request explicitly puts it back. Otherwise the connection is closed, and
/// the server rolls back any open transaction.
#[derive(Debug)]
pub struct Pool<C: Connector> {
    connector: Arc<C>,
    max_idle: usize,
    runtime: Handle,
    runtime_shut_down: CancellationToken,
    _dropped: DropGuard,
    state: Mutex<State<C::Connection>>,
    /// Wakes waiting requests when a connection returns to the pool.
    returned: Notify,
    /// See [`Pool::found_dead_connection`].
    found_dead: Arc<Notify>,
    /// Counts the connections that are in use and are expected to return soon.
    in_use: TaskTracker,
    /// The queue of requests that wait for a connection. The first request holds this mutex. Renewals do not queue.
    ///
    /// The mutex guards no data, so it must not keep this public type from being unwind safe.
    queue: AssertUnwindSafe<tokio::sync::Mutex<()>>,
    growth: Growth,
    is_suspended: AtomicBool,
    permits: Permits,
    /// Renewals have separate permits, so that they never wait for other requests.
    renewal_permits: Permits,
    /// Limits the number of concurrent logins, except those for renewals. `permits` cannot do that, because a login
    /// continues after its caller has given up and released its permit.
    connect_permits: Arc<Semaphore>,
    /// Limits the connections that wait for a late answer, which no longer count against `permits`.
    late_permits: Arc<Semaphore>,
    /// The last attempt to find out whether the server can be reached.
    attempt: Mutex<Option<SharedAttempt<()>>>,
}

/// What the two pools of a backend share.
#[derive(Clone, Default)]
pub(crate) struct Shared {
    found_dead: Arc<Notify>,
    /// Tells the background pool that the application's pool has resumed after [`Pool::suspend_until_busy`].
    resumed: Arc<Notify>,
    pause: Pause,
}

#[derive(Debug)]
struct State<C> {
    /// The idle connections, with the most recently used connection last.
    idle: Vec<Idle<C>>,
    /// When a request last succeeded. This is reset when a connection breaks or fails to open.
    last_success: Option<Moment>,
    /// How often a connection has been put back.
    returns: u64,
    /// Whether a connection has broken or timed out, and the server has not answered since.
    is_in_doubt: bool,
    last_refusal: Option<(Moment, Error)>,
    /// How long the last successful test of a connection took.
    round_trip: Duration,
    /// See [`Pool::reserve`].
    reserved_until: Moment,
    /// See [`Pool::allow_suspension`].
    may_suspend: bool,
    /// See [`Pool::suspend_until_busy`].
    grants_before_resuming: Option<u32>,
    /// Whether the pool was closed after its last reservation. If so, only a request may open a connection.
    is_closed: bool,
    /// See [`Pool::borrows`].
    borrows: bool,
}

#[derive(Debug)]
struct Idle<C> {
    connection: C,
    since: Moment,
}

impl<C: Connector> Pool<C> {
    /// Creates a pool on the current runtime. Ordinary requests and renewals can each use `max_connections`
    /// connections and one spare.
    pub fn new(connector: Arc<C>, max_connections: u32) -> Arc<Self> {
        Self::sharing(Shared::default(), connector, max_connections)
    }

    pub(crate) fn sharing(
        Shared { found_dead, resumed, pause }: Shared,
        connector: Arc<C>,
        max_connections: u32,
    ) -> Arc<Self> {
        let max_connections = max_connections as usize;
        let permits = || Arc::new(Semaphore::new(max_connections));
        let (shut_down, dropped, runtime) =
            (CancellationToken::new(), CancellationToken::new(), Handle::current());
        // A runtime drops its tasks when it shuts down. The maintenance task owns this guard, so the token is cancelled
        // then.
        let (guard, pool_dropped) = (shut_down.clone().drop_guard(), dropped.clone());
        // `TaskTracker::wait` resolves only if the tracker is closed as well as empty.
        let in_use = TaskTracker::new();
        in_use.close();
        let with_spare = || Permits::new(max_connections, connector.allows_spare());
        let pool = Arc::new(Self {
            permits: with_spare(),
            renewal_permits: with_spare(),
            connector,
            max_idle: max_connections,
            runtime,
            runtime_shut_down: shut_down,
            _dropped: dropped.drop_guard(),
            state: Mutex::new(State {
                idle: Vec::new(),
                last_success: None,
                is_in_doubt: false,
                last_refusal: None,
                round_trip: Duration::ZERO,
                reserved_until: Moment::now(),
                may_suspend: false,
                grants_before_resuming: None,
                returns: 0,
                is_closed: false,
                borrows: false,
            }),
            returned: Notify::new(),
            found_dead,
            in_use,
            queue: AssertUnwindSafe::default(),
            growth: Growth::new(pause),
            is_suspended: AtomicBool::new(false),
            connect_permits: permits(),
            late_permits: permits(),
            attempt: Mutex::default(),
        });
        let maintenance = maintenance::run(Arc::downgrade(&pool), resumed);
        pool.runtime.spawn(async move {
            pool_dropped.run_until_cancelled(maintenance).await;
            drop(guard);
        });
        pool
    }

    /// Returns the connector that opens this pool's connections.
    pub fn connector(&self) -> &C {
        &self.connector
    }

    /// Returns the runtime to which the connections belong.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns `true` if the runtime of the connections has shut down.
    pub fn is_shut_down(&self) -> bool {
        self.runtime_shut_down.is_cancelled()
    }

    /// Closes all connections gracefully, after waiting briefly for those in use. A later request opens a new
    /// connection.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some connections stay open, and one may not be closed gracefully.
    pub async fn close(&self) {
        self.state.lock().is_closed = true;
        let closing = async {
            self.close_idle_gracefully().await;
            // Wait for the requests in flight, unless their runtime has shut down and they will never finish. The
            // permits for renewals are left alone, because closing must not delay a renewal.
            if !self.is_shut_down() {
                drop(
                    self.permits.regular.acquire_many(u32::try_from(self.max_idle).unwrap_or(u32::MAX)).await,
                );
                self.close_idle_gracefully().await;
            }
        };
        let _ = timeout(self.connector.timeout(), closing).await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    async fn close_idle_gracefully(&self) {
        self.state.lock().last_success = None;
        while let Some(idle) = self.take_idle() {
            self.connector.close(idle.connection).await;
        }
    }

    /// Closes all idle connections. Call this when a connection has broken, because the others have probably broken
    /// too.
    pub fn close_idle(&self) {
        let mut state = self.state.lock();
        state.idle.clear();
        state.last_success = None;
        state.is_in_doubt = true;
    }

    /// Waits until the server answers after a connection seemed dead, so that the listener can test its own.
    pub async fn found_dead_connection(&self) {
        self.found_dead.notified().await;
    }

    /// Closes all idle connections, unless the server has answered any request since `since`.
    ///
    /// Call this after a timeout. A firewall may have forgotten all connections and silently drop their packets. Each
    /// idle connection would then cost another request its whole timeout.
    pub fn close_idle_unless_answered(&self, since: Moment) {
        self.state.lock().is_in_doubt = true;
        let answered = self.state.lock().last_success.is_some_and(|at| at >= since);
        if !answered {
            self.close_idle();
        }
    }

    /// Stores a connection for the next request. The connection must belong to the pool's runtime.
    ///
    /// If the pool is full, this closes the connection that has been idle longest. That can happen after an outage,
    /// when logins finish although their callers have given up.
    pub fn put_back(&self, connection: C::Connection) {
        let (now, kept) = (Moment::now(), self.connector.keep(connection));
        let mut state = self.state.lock();
        state.last_success = Some(now);
        state.returns += 1;
        // Report this only now, so that the listener does not fail its test merely because the server has stalled.
        if std::mem::take(&mut state.is_in_doubt) {
            self.found_dead.notify_one();
        }
        state.borrows |= kept.is_none();
        let Some(connection) = kept else { return };
        state.idle.push(Idle { connection, since: now });
        let surplus = (state.idle.len() > self.max_idle).then(|| state.idle.remove(0));
        drop(state);
        self.returned.notify_one();
        if let Some(Idle { connection, .. }) = surplus {
            self.close_in_background(connection);
        }
    }

    /// Returns `true` if the connector borrows its connections from the application's pool. They never return to this
    /// pool, so waiting for one is pointless.
    fn borrows(&self) -> bool {
        self.state.lock().borrows
    }

    fn close_in_background(&self, connection: C::Connection) {
        let connector = self.connector.clone();
        self.runtime.spawn(async move { timeout(connector.timeout(), connector.close(connection)).await });
    }

    /// Tests a connection, and returns it to the pool if the server answers. The test has a long timeout, because a
    /// slow server may also be too full to accept a replacement.
    fn test_in_background(self: &Arc<Self>, mut connection: C::Connection) -> JoinHandle<bool> {
        let pool = self.clone();
        let test = async move {
            let limit = pool.connector.timeout().saturating_mul(LATE_ANSWER_TIMEOUTS);
            let began = Moment::now();
            let is_alive = timeout(limit, pool.connector.test(&mut connection)).await.unwrap_or(false);
            if is_alive {
                pool.state.lock().round_trip = Moment::now().saturating_since(began);
                pool.put_back(connection);
            } else {
                pool.state.lock().is_in_doubt = true;
            }
            is_alive
        };
        self.in_use.spawn_on(test, &self.runtime)
    }

    /// Takes the most recently used connection, so that surplus connections stay idle and are eventually closed.
    fn take_idle(&self) -> Option<Idle<C::Connection>> {
        self.state.lock().idle.pop()
    }
}
