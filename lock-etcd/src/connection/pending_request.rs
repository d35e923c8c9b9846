use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::manager::ConnectionManager;
use crate::connection::Connection;

/// A cancelled request triggers a check of its connection only if the request has waited at least this long.
const MIN_WAIT: Duration = Duration::from_millis(40);

/// A guard for a request that is in flight.
///
/// Dropping the guard starts a check of the connection, unless the connection has answered any request in the meantime.
pub(crate) struct PendingRequest<'a> {
    connections: &'a Arc<ConnectionManager>,
    pub(crate) connection: &'a Arc<Connection>,
    began: Instant,
    answers_before: u64,
    has_ended: bool,
}

impl<'a> PendingRequest<'a> {
    pub(crate) fn new(connections: &'a Arc<ConnectionManager>, connection: &'a Arc<Connection>) -> Self {
        let answers_before = connection.answers.load(Relaxed);
        Self { connections, connection, began: Instant::now(), answers_before, has_ended: false }
    }

    /// Records that the server has answered.
    pub(crate) fn answered(mut self) {
        self.has_ended = true;
        self.connection.answers.fetch_add(1, Relaxed);
        self.connections.answered();
    }

    /// Discards the connection after a failure.
    pub(crate) fn failed(mut self) {
        self.has_ended = true;
        self.connections.discard(self.connection.number);
    }

    /// Checks the connection if it has answered nothing since the request was sent.
    pub(crate) fn check_connection(&self) {
        if self.connection.answers.load(Relaxed) == self.answers_before {
            self.connections.start_check(self.connection);
        }
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if !self.has_ended && self.began.elapsed() >= MIN_WAIT {
            self.check_connection();
        }
    }
}
