//! One session on the servers, and the requests about its claims.
//!
//! [`algorithm`](crate::algorithm) has acquire, renew and release. They use `nodes`, which finds and deletes the node of
//! a claim, and `notifications`, which watches the nodes before it in the queue. `claims` is what the session
//! knows about its claims. `heartbeat` proves that the session is alive, and `cleanup` deletes the claims
//! that nobody renews. `inspection` reads the queues of locks, and `records` what their holders have written.
//! `parents` creates the nodes above locks and records, and `directories` chooses the empty ones to delete.
//! `batch` creates or deletes the nodes of many claims at once, and `new_names` guesses which need a directory.

pub(crate) mod answers;
pub(crate) mod batch;
pub(crate) mod claims;
mod cleanup;
mod directories;
mod heartbeat;
mod inspection;
mod new_names;
pub(crate) mod nodes;
mod notifications;
mod parents;
pub(crate) mod predecessor;
mod records;
mod session_ids;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use lock_core::backend::{Batches, Mutex, RenewNotifier};
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use zookeeper_client::{Acls, Error, SessionState};

pub(crate) use self::inspection::QueuedNode;
use self::{
    batch::Multis,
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
/// Its requests share one connection, and the server answers them in order. The driver sends a request when
/// its method is called. So a read that is sent right after a write sees that write, even before either is
/// answered.
pub(crate) struct Session {
    connection: Arc<Mutex<Arc<Connection>>>,
    pub(crate) claims: Arc<Claims>,
    pub(crate) heartbeat: Arc<Heartbeat>,
    pub(crate) batches: Batches<Multis>,
    pub(crate) shared: Arc<Shared>,
    /// The length of every lease.
    pub(crate) lease: Duration,
    /// Cancelled when the session has ended and its connection has not noticed it.
    ended: CancellationToken,
    /// The runtime of the background thread.
    runtime: Handle,
    _cleanup: AbortOnDropHandle<()>,
    _open: OpenSession,
}

/// What all sessions of a backend share.
#[derive(Debug)]
pub(crate) struct Shared {
    root: Root,
    /// The permissions of the nodes that are created.
    pub(crate) acls: Acls<'static>,
    /// Notifies the holders of locks in all sessions.
    pub(crate) renew_notifier: RenewNotifier,
    session_ids: Arc<SessionIds>,
    empty_directories: Mutex<EmptyDirectories>,
    pub(crate) new_names: Mutex<NewNames>,
    /// Whether the node of any claim was requested yet.
    pub(crate) has_claimed: AtomicBool,
}

impl Shared {
    pub(crate) fn new(options: &ZookeeperOptions) -> Self {
        // With a password, only its user can access the nodes.
        let acls = if options.login.user.is_some() { Acls::creator_all() } else { Acls::anyone_all() };
        let (root, renew_notifier) = (options.root.clone(), RenewNotifier::new());
        let (session_ids, empty_directories, new_names, has_claimed) = Default::default();
        Self { root, acls, renew_notifier, session_ids, empty_directories, new_names, has_claimed }
    }
}

impl Session {
    /// Starts to use a new session. Each step may take as long as `limit`. Must be called on the background thread.
    pub(crate) async fn start(
        connection: Connection,
        shared: Arc<Shared>,
        limit: Duration,
    ) -> Result<Arc<Self>, Error> {
        let (id, timeout) = (connection.session_id().0, connection.session_timeout());
        // The README says under "Leases" why the last third is not used.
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
        // The new server may not have all changes yet that this session has seen. It has them when it answers
        // a write.
        self.heartbeat.send(&connection);
        let mut current = self.connection.lock();
        std::mem::replace(&mut *current, Arc::new(connection)).mark_replaced();
    }

    /// Marks that the servers have ended the session.
    pub(crate) fn end(&self) {
        self.ended.cancel();
        self.connection().mark_replaced();
    }

    pub(crate) fn has_ended(&self) -> bool {
        let ended = |state| matches!(state, SessionState::Expired | SessionState::Closed);
        self.ended.is_cancelled() || ended(self.connection().state())
    }

    /// Waits until there is a connection. Otherwise a request could be sent long after its caller has given
    /// up.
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
    /// The driver closes the session when nobody uses its connection. So nobody may go on waiting on it.
    fn drop(&mut self) {
        self.connection().mark_replaced();
    }
}
