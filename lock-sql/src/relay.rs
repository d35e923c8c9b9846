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

/// Does TLS for one connection of the driver, which takes neither a verifier of certificates nor a stream.
///
/// The driver connects to a [`RelaySocket`]. To a request, the relay is a part of the network: it keeps the order, and
/// ends both sides together.
#[derive(Debug)]
pub(crate) struct Relay {
    /// Where the driver connects.
    pub(crate) address: Address,
    task: JoinHandle<sqlx::Result<()>>,
}

impl Relay {
    /// Starts a task on the current runtime. `limit` is the time until TLS must have begun.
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
            // The other direction is not waited for: a server that is silent would keep this task forever.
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

    /// Waits until the relay has ended, and returns why if the driver cannot know that.
    pub(crate) async fn error(self) -> Option<sqlx::Error> {
        let error = self.task.await.ok()?.err()?;
        // A server that refuses a login says why, and may then close without ending TLS.
        let is_end = matches!(&error, sqlx::Error::Io(cause) if cause.kind() == io::ErrorKind::UnexpectedEof);
        (!is_end).then_some(error)
    }
}
