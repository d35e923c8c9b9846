//! Opens and closes the *listener*: the connection on which a client receives notifications.
//!
//! A client has at most one listener, which it opens when a claim first has to wait. When the listener ends, all
//! subscribed claims repeat their acquire, and open a new listener if they still have to wait.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use lock_core::backend::{Claim, Moment};
use tokio::{
    sync::{Mutex, oneshot},
    time::timeout,
};

use crate::{Connector, ListenerTasks, Pool, Subscriptions};

/// The database-specific parts of a listener.
#[async_trait]
pub trait Listen: Send + Sync + 'static {
    /// The name by which other processes notify the listener.
    type Id: Clone + PartialEq + Send + Sync;
    /// The value that passes a notification on to a waiting claim.
    type Subscriber;
    /// An open listener.
    type Connection: Send;
    /// The type that opens connections.
    type Connector: Connector;

    /// Returns the pool on whose runtime the listener runs.
    fn pool(&self) -> &Pool<Self::Connector>;

    /// Returns the claims that wait for a notification.
    fn subscriptions(&self) -> &Subscriptions<Self::Id, Self::Subscriber>;

    /// Opens a listener. If that fails, logs the error and returns `None`, and waiting claims poll instead.
    async fn open(&self) -> Option<(Self::Id, Self::Connection)>;

    /// Delivers notifications until the connection fails or is no longer needed. The future may be dropped at any time.
    async fn receive(&self, connection: &mut Self::Connection);

    /// Closes a listener gracefully, so that the server does not log an aborted connection.
    async fn close(&self, connection: Self::Connection);
}

/// Returns how long an acquire waits for a new listener before it reports the lock as busy.
///
/// This is about a quarter of the request timeout of a short lease, which leaves time to repeat the acquire.
#[must_use]
pub fn wait_for_listener(claim: &Claim) -> Duration {
    claim.lease / 24
}

/// Starts a listener on demand. Dropping the handle stops the listener.
#[derive(Debug, Default)]
pub struct ListenerHandle(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// This mutex is held while a listener is being opened or closed.
    connecting: Mutex<()>,
    tasks: ListenerTasks,
}

impl ListenerHandle {
    /// Opens a listener in the background, unless one is already open. The receiver resolves when the attempt has
    /// succeeded or failed. Returns `None` if the previous listener failed too recently to try again.
    pub fn connect(&self, backend: &Arc<impl Listen>) -> Option<oneshot::Receiver<()>> {
        if !backend.subscriptions().may_connect() {
            return None;
        }
        let (done, connected) = oneshot::channel();
        let (runtime, state, backend) = (backend.pool().runtime(), self.0.clone(), backend.clone());
        runtime.spawn(async move {
            state.connect(&backend).await;
            let _ = done.send(());
        });
        Some(connected)
    }

    /// Closes the listener gracefully. A claim that is still waiting opens a new listener.
    pub async fn close(&self, backend: &impl Listen) {
        let _not_connecting = self.0.connecting.lock().await;
        self.0.tasks.close().await;
        backend.subscriptions().set_closed();
    }
}

impl Drop for ListenerHandle {
    fn drop(&mut self) {
        self.0.tasks.stop();
    }
}

impl State {
    async fn connect(&self, backend: &Arc<impl Listen>) {
        let _only_one = self.connecting.lock().await;
        if backend.subscriptions().listener().is_some() {
            return;
        }
        let Some((id, mut connection)) = backend.open().await else {
            return backend.subscriptions().set_connected(None);
        };
        backend.subscriptions().set_connected(Some(id.clone()));
        let (runtime, backend) = (backend.pool().runtime(), backend.clone());
        self.tasks.spawn(runtime, |stop| async move {
            let connected_at = Moment::now();
            tokio::select! {
                () = stop.cancelled() => {}
                () = backend.receive(&mut connection) => {}
            }
            backend.subscriptions().set_ended(&id, connected_at);
            let _ = timeout(backend.pool().connector().timeout(), backend.close(connection)).await;
        });
    }
}
