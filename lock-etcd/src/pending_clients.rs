use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use lock_core::backend::{Address, Login, Mutex};

use crate::{
    client::{self, Client},
    error::Failure,
};

/// How long attempts to connect may share a socket that has not answered.
const REUSE_FOR: Duration = Duration::from_secs(10);

/// The clients that still wait for their first answer, at most one for each member.
///
/// While etcd is paused or overloaded, its kernel still accepts connections, and etcd has to handle them all later. So
/// after an attempt to connect has timed out, the next attempt for that member continues on the same socket.
#[derive(Default)]
pub(crate) struct PendingClients {
    by_member: Mutex<HashMap<String, (Client, Instant)>>,
    is_urgent: AtomicBool,
}

impl PendingClients {
    /// Returns the client that waits for this member, or a new one.
    pub(crate) async fn get(&self, member: &Address, login: &Login) -> Result<Client, Failure> {
        if let Some((client, opened)) = self.by_member.lock().get(&member.to_string())
            && client.was_accepted()
            && opened.elapsed() < REUSE_FOR
            && !self.is_urgent.load(Relaxed)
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

    /// Sets whether a held lock is in danger. Every attempt then opens a new socket, because the address may belong to a
    /// load balancer that picks another member.
    pub(crate) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Relaxed);
    }
}
