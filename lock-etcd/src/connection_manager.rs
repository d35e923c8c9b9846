use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use lock_core::{
    Error,
    backend::{Mutex, SharedAttempt, current_runtime},
};
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Sleep, sleep},
};

use crate::{connection::Connection, connector::Connector, error::Failure, pending_clients::PendingClients};

/// Delay before opening a second connection. It gives a connection that is being checked time to answer, and
/// lets a short-lived process exit without opening the background connection.
const CONNECT_DELAY: Duration = Duration::from_millis(100);

/// Keeps one connection to one member of the cluster at a time.
///
/// When the connection breaks, the next member is used, or the same one if there is no other. A request
/// without an answer does not mean that the connection is broken: the server may be slow, or the caller may
/// have given up. So the connection is [checked](Self::start_check), and used in the meantime.
pub(crate) struct ConnectionManager {
    connector: Arc<Connector>,
    pub(crate) pending: Arc<PendingClients>,
    /// The runtime of the connections.
    pub(crate) runtime: Handle,
    /// The runtime for timers. A request may be made on a runtime that has none.
    timers: Handle,
    /// The number of the connection to use.
    current: watch::Sender<u64>,
    /// How many connections have failed since the last answer.
    failures: AtomicU32,
    last_attempt: Mutex<Option<Attempt>>,
}

/// An attempt to open the connection with this number.
#[derive(Clone)]
struct Attempt {
    number: u64,
    outcome: SharedAttempt<Arc<Connection>, Failure>,
}

impl ConnectionManager {
    /// Must be called in a runtime. All connections are opened on it, when they are needed.
    pub(crate) fn new(connector: Arc<Connector>, timers: Handle) -> Result<Self, Error> {
        let runtime = current_runtime()?;
        let (current, failures) = (watch::Sender::new(0), AtomicU32::new(0));
        Ok(Self {
            connector,
            pending: Arc::default(),
            runtime,
            timers,
            current,
            failures,
            last_attempt: Mutex::default(),
        })
    }

    pub(crate) fn members(&self) -> usize {
        self.connector.members()
    }

    /// Connects after a short delay, unless the manager is dropped by then. A process that uses its locks
    /// only for a moment does not need this connection.
    pub(crate) fn connect_soon(self: &Arc<Self>, other: &Connection) {
        let (manager, delay) = (Arc::downgrade(self), CONNECT_DELAY.max(other.login_pause()));
        self.runtime.spawn(async move {
            sleep(delay).await;
            if let Some(manager) = manager.upgrade() {
                // Whoever needs the connection tries again, and gets the error.
                let _ = manager.connection().await;
            }
        });
    }

    /// Returns the connection to use. All callers share one attempt to connect.
    ///
    /// Dropping the future does not stop the attempt, because others may wait for it.
    pub(crate) async fn connection(&self) -> Result<Arc<Connection>, Failure> {
        let Attempt { number, outcome } = self.attempt();
        let connected = outcome.wait().await;
        if connected.is_err() {
            self.discard(number);
        }
        connected
    }

    /// Returns `true` if a request needs no new connection.
    pub(crate) fn is_connected(&self) -> bool {
        let last = self.last_attempt.lock();
        let current = last.as_ref().filter(|attempt| attempt.number == *self.current.borrow());
        current.is_some_and(|attempt| attempt.outcome.look(|outcome| matches!(outcome, Some(Ok(_)))))
    }

    /// Returns the attempt for the current connection. Starts it if necessary.
    fn attempt(&self) -> Attempt {
        let mut last = self.last_attempt.lock();
        let number = *self.current.borrow();
        if let Some(attempt) = last.as_ref().filter(|attempt| attempt.number == number) {
            return attempt.clone();
        }
        let failures = self.failures.load(Relaxed);
        let (connector, pending) = (self.connector.clone(), self.pending.clone());
        let outcome = SharedAttempt::start(&self.runtime, async move {
            // Even a pause of zero would last until the next tick of the timer.
            if failures > 0 {
                sleep(connector.pause(failures)).await;
            }
            connector.connect(number, failures, &pending).await
        });
        last.insert(Attempt { number, outcome }).clone()
    }

    /// Stops using a connection that has failed. The next request goes to the next member.
    ///
    /// Many requests may fail together. Only the first one has an effect.
    pub(crate) fn discard(&self, number: u64) {
        self.current.send_if_modified(|current| {
            let is_current = *current == number;
            *current += u64::from(is_current);
            self.failures.fetch_add(u32::from(is_current), Relaxed);
            is_current
        });
    }

    /// Stops using the current connection.
    pub(crate) fn discard_current(&self) {
        let number = *self.current.borrow();
        self.discard(number);
    }

    /// Records that a server has answered.
    pub(crate) fn answered(&self) {
        self.pending.answered();
        if self.failures.load(Relaxed) > 0 {
            self.failures.store(0, Relaxed);
        }
    }

    /// Returns a receiver that is notified when another connection is used.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.current.subscribe()
    }

    /// Finds out whether a connection still works on which a request was not answered.
    ///
    /// The manager sends a small read on it, and a little later connects to the next member. From then on it
    /// uses the connection that answers first. So a slow server keeps its connection, and a server that hangs
    /// costs no lock.
    pub(crate) fn start_check(self: &Arc<Self>, connection: &Arc<Connection>) {
        if !connection.is_being_checked.swap(true, Relaxed) {
            self.runtime.spawn(self.clone().check(connection.clone()));
        }
    }

    async fn check(self: Arc<Self>, connection: Arc<Connection>) {
        let answers_before = connection.answers.load(Relaxed);
        tokio::select! {
            biased;
            answer = self.connector.probe(&connection) => match answer {
                Ok(()) => {
                    self.pending.clear();
                    connection.is_being_checked.store(false, Relaxed);
                }
                Err(_) => self.discard(connection.number),
            },
            next = self.connect_next(&connection) => {
                if connection.answers.load(Relaxed) == answers_before {
                    self.replace(&connection, next);
                } else {
                    connection.is_being_checked.store(false, Relaxed);
                }
            }
        }
    }

    /// Connects to the first of the next members that answers.
    async fn connect_next(&self, current: &Connection) -> Arc<Connection> {
        sleep(CONNECT_DELAY.max(current.login_pause())).await;
        let number = current.number;
        let mut failures = 0;
        loop {
            failures += 1;
            if let Ok(connection) =
                self.connector.connect(number + u64::from(failures), failures - 1, &self.pending).await
            {
                return connection;
            }
            sleep(self.connector.pause(failures)).await;
        }
    }

    fn replace(&self, connection: &Connection, next: Arc<Connection>) {
        let mut last = self.last_attempt.lock();
        if *self.current.borrow() == connection.number {
            let number = next.number;
            *last =
                Some(Attempt { number, outcome: SharedAttempt::start(&self.runtime, async { Ok(next) }) });
            self.current.send_replace(number);
        }
        connection.replaced.send_replace(true);
    }

    /// Like [`tokio::time::sleep`], but works on a runtime without timers.
    pub(crate) fn sleep(&self, length: Duration) -> Sleep {
        let _inside = self.timers.enter();
        sleep(length)
    }
}
