use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use lock_core::backend::{Address, Login, Moment, Mutex};

use crate::{
    client::{self, Client},
    error::Failure,
    lease::Lease,
};

/// How long attempts to connect may share a socket that has not answered.
const REUSE_FOR: Duration = Duration::from_secs(10);

/// A holder whose renewal is unanswered gets at least this much of its lease to try new sockets.
const TIME_FOR_FAILOVER: Duration = Duration::from_secs(15);

/// The clients that still wait for their first answer, at most one for each member.
///
/// While etcd is paused or overloaded, its kernel still accepts connections, and etcd has to handle them all later. So
/// after an attempt to connect has timed out, the next attempt for that member continues on the same socket.
#[derive(Default)]
pub(crate) struct PendingClients {
    by_member: Mutex<HashMap<String, (Client, Instant)>>,
    /// When a held lock will be in danger, unless the server answers first.
    urgent_at: Mutex<Option<Moment>>,
}

impl PendingClients {
    /// Returns the client that waits for this member, or a new one.
    pub(crate) async fn get(&self, member: &Address, login: &Login) -> Result<Client, Failure> {
        if let Some((client, opened)) = self.by_member.lock().get(&member.to_string())
            && client.was_accepted()
            && opened.elapsed() < REUSE_FOR
            && self.urgent_at.lock().is_none_or(|at| Moment::now() < at)
        {
            return Ok(client.clone());
        }
        let client = client::new(member, login).await?;
        self.by_member.lock().insert(member.to_string(), (client.clone(), Instant::now()));
        Ok(client)
    }

    /// Forgets the client of a member after an error.
    pub(crate) fn remove(&self, member: &Address) {
        self.by_member.lock().remove(&member.to_string());
    }

    /// Forgets all clients, because a connection works.
    pub(crate) fn clear(&self) {
        self.by_member.lock().clear();
    }

    /// Notes that a holder is renewing this lease. Once little of it is left, every attempt opens a new socket, because
    /// the address may belong to a load balancer that picks another member.
    pub(crate) fn renewing(&self, lease: Lease) {
        let at = lease.since + lease.length().saturating_sub(TIME_FOR_FAILOVER);
        let mut urgent_at = self.urgent_at.lock();
        *urgent_at = Some(urgent_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Notes that the server has answered.
    pub(crate) fn answered(&self) {
        *self.urgent_at.lock() = None;
    }
}
