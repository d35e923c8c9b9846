//! Tells an address that drops all packets from a server whose login is slow.

use std::{future::pending, net::SocketAddr, time::Duration};

use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

/// How long a login may take before its address is probed. Probes must stay rare, because MySQL counts each towards
/// `max_connect_errors` until the next successful login.
const PROBE_AFTER: Duration = Duration::from_millis(700);

const PROBE_TIMEOUT: Duration = Duration::from_millis(400);

/// Resolves if the address does not answer a TCP handshake. This needs a second socket, because the driver hides its own.
pub(crate) async fn found_silent(address: SocketAddr) {
    sleep(PROBE_AFTER).await;
    if timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.is_ok() {
        pending().await
    }
}
