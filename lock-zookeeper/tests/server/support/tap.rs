use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use lock_conformance::relay::Relay;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::Notify,
};

/// A relay to a server that counts the requests of its clients by type.
pub(crate) struct Tap {
    pub(crate) relay: Relay,
    requests: Arc<Mutex<BTreeMap<i32, usize>>>,
    closing: Arc<Notify>,
}

/// The opcode of a ping, which only keeps the connection alive.
const PING: i32 = 11;

impl Tap {
    /// Starts a relay to `server`, which runs until the test's runtime shuts down.
    pub(crate) async fn on(server: String) -> Self {
        let requests = Arc::<Mutex<BTreeMap<i32, usize>>>::default();
        let closing = Arc::new(Notify::new());
        let shared = (requests.clone(), closing.clone());
        let relay = Relay::through(server, move |client, server| {
            let (requests, closing) = shared.clone();
            async move {
                tokio::select! {
                    ended = count(client, server, requests) => ended,
                    () = closing.notified() => Ok(()),
                }
            }
        });
        Self { relay: relay.await, requests, closing }
    }

    /// Closes the open connections, as a proxy does when it reloads its configuration.
    pub(crate) fn close_connections(&self) {
        self.closing.notify_waiters();
    }

    /// Sets all counts to zero.
    pub(crate) fn reset(&self) {
        self.requests.lock().unwrap().clear();
    }

    /// Returns the number of pings, and of other requests by type.
    pub(crate) fn counted(&self) -> (usize, BTreeMap<i32, usize>) {
        let mut requests = self.requests.lock().unwrap().clone();
        (requests.remove(&PING).unwrap_or(0), requests)
    }
}

/// Forwards and counts frames. Each frame starts with its length, followed by a request number and a type in all but
/// the first frame.
async fn count(
    mut client: OwnedReadHalf,
    mut server: OwnedWriteHalf,
    requests: Arc<Mutex<BTreeMap<i32, usize>>>,
) -> std::io::Result<()> {
    let mut is_first = true;
    loop {
        let length = client.read_u32().await?;
        let mut frame = vec![0; length.try_into().unwrap()];
        client.read_exact(&mut frame).await?;
        if !std::mem::take(&mut is_first) {
            let request = i32::from_be_bytes(frame[4..8].try_into().unwrap());
            *requests.lock().unwrap().entry(request).or_default() += 1;
        }
        server.write_all(&[&length.to_be_bytes()[..], &frame].concat()).await?;
    }
}
