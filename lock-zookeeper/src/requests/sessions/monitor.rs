use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use lock_core::backend::{RenewNotifier, reconnect_pause};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};
use zookeeper_client::{SessionInfo, SessionState, StateWatcher};

use crate::{
    connection::{connector::Connector, four_letters},
    requests::Session,
};

/// How long the driver may try to reconnect by itself. Its pauses grow to half a second in this time.
const MAX_DRIVER_RECONNECT: Duration = Duration::from_secs(1);

/// After this many reconnections in vain, we replace the driver's connection, although its requests then time out. A
/// single one may only mean that the network has failed again.
const IN_VAIN: u32 = 2;

/// Keeps a session connected until it expires or is dropped.
pub(crate) struct SessionMonitor {
    session: Weak<Session>,
    info: SessionInfo,
    states: StateWatcher,
    connector: Arc<Connector>,
    /// The session timeout that was requested.
    requested: Duration,
    /// The session timeout that the servers granted.
    granted: Duration,
    /// How long the driver may try to reconnect by itself.
    driver_reconnect: Duration,
    renew_notifier: RenewNotifier,
}

impl SessionMonitor {
    pub(crate) fn new(session: &Arc<Session>, connector: Arc<Connector>, requested: Duration) -> Self {
        let connection = session.connection();
        // The driver would retry only the same address with the same certificates, so take over immediately if either
        // can change.
        let longest = if connector.has_several_servers() || connector.options.has_tls() {
            Duration::ZERO
        } else {
            MAX_DRIVER_RECONNECT
        };
        Self {
            session: Arc::downgrade(session),
            info: connection.session().clone(),
            states: connection.state_watcher(),
            connector,
            requested,
            granted: connection.session_timeout(),
            driver_reconnect: (session.lease / 20).min(longest),
            renew_notifier: session.shared.renew_notifier.clone(),
        }
    }

    /// Runs until the session ends. Asks all holders to renew after each reconnection, and when the session ends.
    pub(crate) async fn run(mut self) {
        let (mut state, mut in_vain) = (self.states.changed().await, 0);
        loop {
            if state == SessionState::Disconnected && !self.driver_reconnect.is_zero() && in_vain < IN_VAIN {
                state = timeout(self.driver_reconnect, self.states.changed()).await.unwrap_or(state);
            }
            let is_alive = match state {
                SessionState::SyncConnected | SessionState::ConnectedReadOnly => true,
                SessionState::Disconnected | SessionState::AuthFailed => self.reconnect().await,
                SessionState::Expired | SessionState::Closed => false,
            };
            self.renew_notifier.notify();
            if !is_alive {
                return;
            }
            self.start_deleting_restored();
            if state == SessionState::SyncConnected && self.has_reconnected_in_vain().await {
                (state, in_vain) = (self.states.state(), in_vain + 1);
                if in_vain >= IN_VAIN && !state.is_terminated() {
                    state = SessionState::Disconnected;
                }
            } else {
                (state, in_vain) = (self.states.changed().await, 0);
            }
        }
    }

    /// Returns `true` if the driver has reported a reconnection, but loses the connection before it sends a request.
    ///
    /// The driver splits more than 128 kB of watched paths into several requests, rejects the second answer, and starts
    /// over. It reports "connected" after each attempt. A new connection has no watches, and so avoids that loop.
    async fn has_reconnected_in_vain(&mut self) -> bool {
        // The holders are about to renew, and share this heartbeat.
        let heartbeat = self.session.upgrade().map(|session| session.heartbeat.send(&session.connection()));
        let Some(heartbeat) = heartbeat else { return false };
        tokio::select! {
            biased;
            _ = heartbeat.acknowledged() => false,
            _ = self.states.changed() => true,
        }
    }

    /// Starts a task that deletes any released nodes that have reappeared. That happens if the servers were restored
    /// from a backup while the session was disconnected.
    fn start_deleting_restored(&self) {
        let Some(session) = self.session.upgrade() else { return };
        let (connector, connection, deleting) =
            (self.connector.clone(), session.connection(), session.delete_restored());
        tokio::spawn(async move {
            let cleanup = async {
                // Check the version first, because ZooKeeper 3.5 closes the connection if it is asked to list a
                // session's nodes.
                let status = connector.ask(connection.server, "srvr").await;
                if four_letters::version(&status).is_some_and(|version| !version.starts_with("3.5."))
                    && let Err(error) = deleting.await
                {
                    debug!(%error, "could not look for restored claims");
                }
            };
            tokio::select! {
                () = cleanup => {}
                () = connection.replaced() => {}
            }
        });
    }

    /// Opens another connection for the session. Returns `false` if the session has ended or is no longer
    /// used.
    ///
    /// The driver alone would not notice that the session has ended if the server has lost its data or was restored
    /// from a backup. Such a server rejects a client that has seen newer transactions, but answers a fresh client.
    async fn reconnect(&mut self) -> bool {
        let Some(session) = self.session.upgrade() else { return false };
        warn!(session = %self.info.id(), "lost the connection to ZooKeeper; reconnecting");
        session.connection().stop();
        let server = session.connection().server;
        drop(session);
        let mut failures = 0;
        loop {
            let connected = self.connector.connect(self.requested, Some((&self.info, server))).await;
            let Some(session) = self.session.upgrade() else { return false };
            match connected {
                Ok(Some(connection)) if connection.session_timeout() < self.granted => {
                    warn!(
                        session = %self.info.id(),
                        "ZooKeeper has shortened the timeout of the session; opening another session"
                    );
                    session.end();
                    return false;
                }
                Ok(Some(connection)) => {
                    info!(session = %self.info.id(), "reconnected to ZooKeeper");
                    self.states = connection.state_watcher();
                    session.replace_connection(connection);
                    return true;
                }
                Ok(None) => {
                    warn!(session = %self.info.id(), "the ZooKeeper session has expired");
                    session.end();
                    return false;
                }
                Err(error) if failures == 0 => {
                    warn!(session = %self.info.id(), %error, "could not reconnect to ZooKeeper; retrying");
                }
                Err(error) => {
                    debug!(session = %self.info.id(), %error, "could not reconnect to ZooKeeper; retrying");
                }
            }
            drop(session);
            failures += 1;
            sleep(reconnect_pause(failures)).await;
        }
    }
}
