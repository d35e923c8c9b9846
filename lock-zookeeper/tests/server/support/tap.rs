use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use lock_conformance::relay::Relay;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::Notify,
    time::sleep,
};

/// A relay to a server that counts the requests of its clients by type.
pub(crate) struct Tap {
    pub(crate) relay: Relay,
    requests: Arc<Mutex<BTreeMap<i32, usize>>>,
    closing: Arc<Notify>,
    faults: Arc<Mutex<Faults>>,
}

/// Faults that each happen once.
#[derive(Default)]
struct Faults {
    delay: Duration,
    closes_at_set_watches: bool,
}

/// The opcode of a ping, which only keeps the connection alive.
const PING: i32 = 11;

/// The opcode with which the driver restores its watches when it resumes a session.
pub(crate) const SET_WATCHES: i32 = 101;

impl Tap {
    /// Starts a relay to `server`, which runs until the test's runtime shuts down.
    pub(crate) async fn on(server: String) -> Self {
        let requests = Arc::<Mutex<BTreeMap<i32, usize>>>::default();
        let closing = Arc::new(Notify::new());
        let faults = Arc::<Mutex<Faults>>::default();
        let shared = (requests.clone(), closing.clone(), faults.clone());
        let relay = Relay::through(server, move |client, server| {
            let (requests, closing, faults) = shared.clone();
            async move {
                tokio::select! {
                    ended = count(client, server, requests, faults) => ended,
                    () = closing.notified() => Ok(()),
                }
            }
        });
        Self { relay: relay.await, requests, closing, faults }
    }

    /// Closes the open connections, as a proxy does when it reloads its configuration.
    pub(crate) fn close_connections(&self) {
        self.closing.notify_waiters();
    }

    /// Holds back the next request of the application, as a server with a slow disk would.
    pub(crate) fn delay_next_request(&self, delay: Duration) {
        self.faults.lock().unwrap().delay = delay;
    }

    /// Closes the connection on which the driver next tries to restore its watches.
    pub(crate) fn close_at_set_watches(&self) {
        self.faults.lock().unwrap().closes_at_set_watches = true;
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
    faults: Arc<Mutex<Faults>>,
) -> std::io::Result<()> {
    let mut is_first = true;
    loop {
        let length = client.read_u32().await?;
        let mut frame = vec![0; length.try_into().unwrap()];
        client.read_exact(&mut frame).await?;
        if !mem::take(&mut is_first) {
            let request = i32::from_be_bytes(frame[4..8].try_into().unwrap());
            *requests.lock().unwrap().entry(request).or_default() += 1;
            if request == SET_WATCHES && mem::take(&mut faults.lock().unwrap().closes_at_set_watches) {
                // Give the application time to see that the driver has reconnected.
                sleep(Duration::from_millis(50)).await;
                return Ok(());
            }
            if ![PING, SET_WATCHES].contains(&request) {
                let delay = mem::take(&mut faults.lock().unwrap().delay);
                if !delay.is_zero() {
                    sleep(delay).await;
                }
            }
        }
        server.write_all(&[&length.to_be_bytes()[..], &frame].concat()).await?;
    }
}
