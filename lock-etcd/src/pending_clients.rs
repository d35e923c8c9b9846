use std::{
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use lock_core::backend::{Moment, Mutex};

use crate::{client::Client, error::Failure, lease::Lease};

/// How long attempts to connect may share a socket that has not answered.
const REUSE_FOR: Duration = Duration::from_secs(10);

/// A holder whose renewal is unanswered gets at least this much of its lease to try new sockets.
const TIME_FOR_FAILOVER: Duration = Duration::from_secs(15);

/// The clients that still wait for their first answer, at most one for each address.
///
/// While etcd is paused or overloaded, its kernel still accepts connections, and etcd has to handle them all later. So
/// after an attempt to connect has timed out, the next attempt for that member continues on the same socket.
#[derive(Default)]
pub(crate) struct PendingClients {
    by_address: Mutex<HashMap<SocketAddr, (Client, Instant)>>,
    /// The time from which sockets are no longer reused, because an unanswered renewal puts a held lock at risk.
    urgent_at: Mutex<Option<Moment>>,
}

impl PendingClients {
    /// Returns the pending client for one of these addresses, or opens a new client.
    pub(crate) async fn get_or_open(
        &self,
        addresses: &[SocketAddr],
        open: impl Future<Output = Result<Client, Failure>> + Send,
    ) -> Result<Client, Failure> {
        if let Some(client) = self.get(addresses) {
            return Ok(client);
        }
        let client = open.await?;
        self.by_address.lock().insert(client.address, (client.clone(), Instant::now()));
        Ok(client)
    }

    fn get(&self, addresses: &[SocketAddr]) -> Option<Client> {
        let is_urgent = self.urgent_at.lock().is_some_and(|at| Moment::now() >= at);
        let mut clients = self.by_address.lock();
        clients.retain(|_, (_, opened)| !is_urgent && opened.elapsed() < REUSE_FOR);
        addresses.iter().find_map(|address| Some(clients.get(address)?.0.clone()))
    }

    /// Returns `true` if a client still waits for an answer from this address.
    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.by_address.lock().contains_key(&address)
    }

    /// Forgets a client after an answer or an error.
    pub(crate) fn remove(&self, client: &Client) {
        self.by_address.lock().remove(&client.address);
    }

    /// Forgets all pending clients. They are no longer needed once a connection works.
    pub(crate) fn clear(&self) {
        self.by_address.lock().clear();
    }

    /// Records that a holder is renewing this lease. When the lease is close to expiry, every connection attempt opens
    /// a new socket, because the address may belong to a load balancer that would pick another member.
    pub(crate) fn renewing(&self, lease: Lease) {
        let at = lease.since + lease.length().saturating_sub(TIME_FOR_FAILOVER);
        let mut urgent_at = self.urgent_at.lock();
        *urgent_at = Some(urgent_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Records that the server has answered, which allows pending sockets to be reused again.
    pub(crate) fn answered(&self) {
        *self.urgent_at.lock() = None;
    }
}
