use std::{io, net::SocketAddr, time::Duration};

use lock_core::{Result, backend::Address};
use tokio::{
    io::{AsyncWriteExt, copy, split},
    net::TcpStream,
    task::JoinHandle,
    time::timeout,
};
use tokio_util::task::TaskTracker;

use crate::{Dialect, Handshake, Target, failure::NO_TLS, relay_socket::RelaySocket};

/// A local proxy that adds TLS to one connection of the driver. It exists because sqlx accepts neither a custom
/// certificate verifier nor an established stream.
///
/// The driver sends plain text to a [`RelaySocket`]. The relay behaves like a part of the network: it forwards bytes in
/// order, and closes each side when the other side closes.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The address of the relay's socket, to which the driver connects.
    pub(crate) address: Address,
    task: JoinHandle<sqlx::Result<()>>,
}

impl Relay {
    /// Spawns the relay on the current runtime. `limit` applies separately to waiting for the driver, the TLS handshake
    /// and the shutdown.
    pub(crate) async fn start<D: Dialect>(
        Target { server, password, .. }: Target,
        remote: SocketAddr,
        connector: lock_tls::Connector,
        limit: Duration,
        tasks: &TaskTracker,
    ) -> Result<Self> {
        let (socket, address) = RelaySocket::bind::<D>().await?;
        let task = tasks.spawn(async move {
            let too_late = |_| io::Error::from(io::ErrorKind::TimedOut);
            let mut driver = timeout(limit, socket.accept()).await.map_err(too_late)??;
            let starting = async {
                let (host, password) = (&*server.host, password.as_deref().unwrap_or_default());
                let server = TcpStream::connect(remote).await?;
                server.set_nodelay(true)?;
                D::start_tls(Handshake { driver: &mut driver, server, host, connector: &connector, password })
                    .await
            };
            let stream = timeout(limit, starting).await.map_err(too_late)??;
            let (mut answers, mut to_server) = split(stream.ok_or_else(|| sqlx::Error::Tls(NO_TLS.into()))?);
            let (mut requests, mut to_driver) = driver.split();
            // Stop as soon as either direction ends. Otherwise a silent server would keep this task alive forever.
            tokio::select! {
                biased;
                copied = copy(&mut answers, &mut to_driver) => copied?,
                copied = copy(&mut requests, &mut to_server) => copied?,
            };
            let _ = timeout(limit, to_server.shutdown()).await;
            Ok(())
        });
        Ok(Self { address, task })
    }

    /// Waits until the relay has ended, and returns its error. The driver itself sees only a closed connection.
    pub(crate) async fn error(self) -> Option<sqlx::Error> {
        let error = self.task.await.ok()?.err()?;
        // Ignore an unexpected EOF, which would hide the driver's more useful error. A server that refuses a login
        // sends the reason, and may then close the connection without a TLS shutdown.
        let is_end = matches!(&error, sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::UnexpectedEof);
        (!is_end).then_some(error)
    }
}
