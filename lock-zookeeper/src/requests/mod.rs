//! A ZooKeeper session, and the requests for its claims.
//!
//! [`algorithm`](crate::algorithm) implements acquire, renew and release on top of these modules:
//!
//! - `sessions` opens and replaces sessions, and `heartbeat` proves that one is alive.
//! - `claims` tracks the state and the lease of each claim, and `cleanup` deletes the claims that nobody renews.
//! - `creation` helps to create a claim's node, `nodes` finds and deletes it, and `notifications` watches those ahead.
//! - `repeats` continues from earlier requests of a claim, and `shares` has the steps for shared claims.
//! - `batches` creates or deletes the nodes of many claims at once.
//! - `new_names` guesses whether a lock's node (its *directory*) is missing, `parents` creates the nodes above, and
//!   `directories` chooses the empty directories to delete.
//!
//! In addition, `inspection` reads the queues of locks, and `records` reads and writes their records.

pub(crate) mod answers;
mod batches;
pub(crate) mod claims;
mod cleanup;
pub(crate) mod creation;
mod directories;
mod heartbeat;
mod inspection;
mod new_names;
pub(crate) mod nodes;
mod notifications;
mod parents;
pub(crate) mod predecessor;
mod records;
mod repeats;
mod session_ids;
pub(crate) mod sessions;
mod shares;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use lock_core::backend::{Batches, Mutex, RenewNotifier};
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use zookeeper_client::{Acls, Error, SessionState};

pub(crate) use self::inspection::nodes::QueuedNode;
use self::{
    batches::Multis,
    claims::Claims,
    directories::EmptyDirectories,
    heartbeat::Heartbeat,
    new_names::NewNames,
    session_ids::{OpenSession, SessionIds},
};
use crate::{
    ZookeeperOptions,
    connection::{Connection, within},
    keys::Root,
};

/// A session on the servers, and the claims that it keeps alive.
///
/// All requests of a session share one connection, and the server answers them in order. The driver sends a request as
/// soon as its method is called, without waiting for the future to be polled. A read that directly follows a write
/// therefore sees that write, even if the client has not awaited the write.
pub(crate) struct Session {
    connection: Arc<Mutex<Arc<Connection>>>,
    pub(crate) claims: Arc<Claims>,
    pub(crate) heartbeat: Arc<Heartbeat>,
    pub(crate) batches: Batches<Multis>,
    pub(crate) shared: Arc<Shared>,
    /// The lease duration of every claim in this session.
    pub(crate) lease: Duration,
    /// Cancelled when the session monitor ends the session, which a stopped driver would not notice.
    ended: CancellationToken,
    /// The runtime of the background thread.
    runtime: Handle,
    _cleanup: AbortOnDropHandle<()>,
    _open: OpenSession,
}

/// The state that all sessions of a backend share.
#[derive(Debug)]
pub(crate) struct Shared {
    root: Root,
    /// The permissions of the nodes that are created.
    pub(crate) acls: Acls<'static>,
    /// Asks the holders in all sessions to renew immediately.
    pub(crate) renew_notifier: RenewNotifier,
    session_ids: Arc<SessionIds>,
    empty_directories: Mutex<EmptyDirectories>,
    pub(crate) new_names: Mutex<NewNames>,
    /// Whether this backend has ever tried to create a claim's node.
    pub(crate) has_claimed: AtomicBool,
}

impl Shared {
    pub(crate) fn new(options: &ZookeeperOptions) -> Self {
        // If the client logs in, only the same user can access its nodes.
        let acls = if options.login.user.is_some() { Acls::creator_all() } else { Acls::anyone_all() };
        let (root, renew_notifier) = (options.root.clone(), RenewNotifier::new());
        let (session_ids, empty_directories, new_names, has_claimed) = Default::default();
        Self { root, acls, renew_notifier, session_ids, empty_directories, new_names, has_claimed }
    }
}

impl Session {
    /// Sets up a newly opened session, with the timeout `limit` for each step. Must be called on the background thread.
    pub(crate) async fn start(
        connection: Connection,
        shared: Arc<Shared>,
        limit: Duration,
    ) -> Result<Arc<Self>, Error> {
        let (id, timeout) = (connection.session_id().0, connection.session_timeout());
        // Keep a third of the session timeout as a safety margin, because a client cannot ask how long its session has
        // left.
        let lease = timeout * 2 / 3;
        let _open = shared.session_ids.add(id, timeout);
        let heartbeat = Arc::new(Heartbeat::new(shared.root.session_node(id), shared.acls, timeout));
        match within(limit, heartbeat.create_node(&connection)).await {
            Err(Error::NoNode) => {
                within(limit, shared.create_root(&connection)).await?;
                within(limit, heartbeat.create_node(&connection)).await?;
            }
            created => created?,
        }
        let claims = Arc::new(Claims::new(lease));
        let connection = Arc::new(Mutex::new(Arc::new(connection)));
        let multis = Multis {
            connection: connection.clone(),
            claims: claims.clone(),
            heartbeat: heartbeat.clone(),
            acls: shared.acls,
        };
        let batches = Batches::new(multis).map_err(|error| Error::UnexpectedError(error.to_string()))?;
        Ok(Arc::new_cyclic(|session| {
            let cleanup = tokio::spawn(cleanup::delete_expired(claims.clone(), session.clone()));
            let _cleanup = AbortOnDropHandle::new(cleanup);
            let ended = CancellationToken::new();
            Self {
                connection,
                claims,
                heartbeat,
                batches,
                shared,
                lease,
                ended,
                runtime: Handle::current(),
                _cleanup,
                _open,
            }
        }))
    }

    pub(crate) fn connection(&self) -> Arc<Connection> {
        self.connection.lock().clone()
    }

    /// Sends all further requests on another connection.
    pub(crate) fn replace_connection(&self, connection: Connection) {
        // The new server may lag behind what this session has already seen. A write forces the server to catch up
        // before it answers later requests.
        self.heartbeat.restart(&connection);
        let mut current = self.connection.lock();
        std::mem::replace(&mut *current, Arc::new(connection)).mark_replaced();
    }

    /// Records that the session has ended, and wakes all tasks that wait on its connection.
    pub(crate) fn end(&self) {
        self.ended.cancel();
        self.connection().mark_replaced();
    }

    pub(crate) fn has_ended(&self) -> bool {
        let ended = |state| matches!(state, SessionState::Expired | SessionState::Closed);
        self.ended.is_cancelled() || ended(self.connection().state())
    }

    /// Waits until the session is connected. The driver would otherwise queue a request, and could send it long after
    /// the caller has given up.
    pub(crate) async fn connected(&self) -> Result<(), Error> {
        while !self.has_ended() {
            let connection = self.connection();
            let mut states = connection.state_watcher();
            match states.state() {
                // The driver may have reconnected on another thread just before it was stopped.
                SessionState::SyncConnected | SessionState::ConnectedReadOnly if !connection.is_stopped() => {
                    return Ok(());
                }
                _ => tokio::select! {
                    _ = states.changed() => {}
                    () = connection.replaced() => {}
                },
            }
        }
        Err(Error::SessionExpired)
    }
}

impl Drop for Session {
    /// Wakes the tasks that still wait on the connection, because the driver closes the session only when they have all
    /// dropped it.
    fn drop(&mut self) {
        self.connection().mark_replaced();
    }
}
