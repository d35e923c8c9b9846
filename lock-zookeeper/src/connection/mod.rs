pub(crate) mod connector;
pub(crate) mod diagnosis;
mod ensemble;
pub(crate) mod error;
pub(crate) mod four_letters;

use std::{
    future::poll_fn,
    ops::Deref,
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use spawns_core::{Spawn, Task};
use tokio_util::sync::{CancellationToken, DropGuard};
use zookeeper_client::{Client, Connector, Error, SessionState};

use crate::options::SCHEME;

/// The driver's client for one session on one server. The driver reconnects to that server automatically.
///
/// The driver's pauses between reconnection attempts grow until they are as long as the outage itself. The [session
/// monitor](crate::requests::sessions::monitor) therefore stops the driver early, and opens a new connection for the same session.
pub(crate) struct Connection {
    client: Client,
    /// The server's position in the URL.
    pub(crate) server: usize,
    driver: DriverSpawner,
    replaced: CancellationToken,
    /// How many of the user's credentials the servers have received.
    authenticated: AtomicUsize,
    _in_use: DropGuard,
}

impl Connection {
    /// Connects and authenticates. Must be called on the background thread.
    pub(crate) async fn open(
        mut connector: Connector,
        (server, address): (usize, &str),
        credentials: &[String],
    ) -> Result<Self, Error> {
        for credentials in credentials {
            connector = connector.with_auth(SCHEME, credentials.as_bytes());
        }
        let driver = DriverSpawner::default();
        let _in_use = driver.unused.clone().drop_guard();
        let mut connecting = pin!(connector.connect(address));
        // Enter our spawner on every poll, because the driver spawns its task with whichever spawner is current.
        let connected = poll_fn(|context| {
            let _entered = spawns_core::enter(&driver);
            connecting.as_mut().poll(context)
        });
        let client = connected.await?;
        let authenticated = AtomicUsize::new(credentials.len());
        Ok(Self { client, server, driver, replaced: CancellationToken::new(), authenticated, _in_use })
    }

    /// Sends the credentials that the servers have not received yet. Returns `false` if there are none, or if
    /// the servers refuse them.
    pub(crate) async fn authenticate(&self, credentials: &[String]) -> bool {
        let mut accepted = false;
        for credentials in credentials.iter().skip(self.authenticated.fetch_max(credentials.len(), Relaxed)) {
            accepted = self.client.auth(SCHEME, credentials.as_bytes()).await.is_ok();
        }
        accepted
    }

    /// Stops the driver. It is not polled again, so unanswered requests stay unanswered.
    pub(crate) fn stop(&self) {
        self.driver.stopped.cancel();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.driver.stopped.is_cancelled()
    }

    /// Returns a token that is cancelled once this connection has been dropped and the server has closed the session.
    /// Returns `None` if the client is disconnected and therefore cannot close the session.
    pub(crate) fn closed(&self) -> Option<CancellationToken> {
        (self.client.state() == SessionState::SyncConnected).then(|| self.driver.finished.clone())
    }

    /// Wakes all tasks that are waiting for an event on this connection, because no more events will arrive.
    pub(crate) fn mark_replaced(&self) {
        self.replaced.cancel();
    }

    /// Resolves when the session has another connection, or has ended.
    pub(crate) async fn replaced(&self) {
        self.replaced.cancelled().await;
    }

    /// Waits for requests on this connection. Fails if the connection is replaced first, because it then never answers.
    pub(crate) async fn unless_replaced<T>(
        &self,
        requests: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            answer = requests => answer,
            () = self.replaced() => Err(Error::ConnectionLoss),
        }
    }
}

/// Limits the time of one step of connecting.
pub(crate) async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, Error>> + Send,
) -> Result<T, Error> {
    tokio::time::timeout(limit, step).await.unwrap_or(Err(Error::Timeout))
}

/// Spawns the task in which the driver reads and writes its connection. Must be used on the background thread.
#[derive(Clone, Default)]
struct DriverSpawner {
    /// Cancelling this token stops polling the driver's task.
    stopped: CancellationToken,
    /// Cancelled when the connection is dropped. A stopped task must be kept until then, because the driver's watchers
    /// panic if the task is dropped while they are waiting for an event.
    unused: CancellationToken,
    /// Cancelled when the task has ended or was dropped.
    finished: CancellationToken,
}

impl Spawn for DriverSpawner {
    fn spawn(&self, task: Task) {
        let Self { stopped, unused, finished } = self.clone();
        tokio::spawn(async move {
            let _finished = finished.drop_guard();
            let mut driver = Box::into_pin(task.future);
            tokio::select! {
                biased;
                () = stopped.cancelled() => unused.cancelled().await,
                () = &mut driver => {}
            }
        });
    }
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}
