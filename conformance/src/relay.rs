//! A TCP proxy for backend tests outside the conformance suite.

use std::{future::Future, io, net::Ipv4Addr};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
};

/// A proxy that forwards connections and can hold back the server's replies.
#[derive(Debug)]
pub struct Relay {
    /// The address that clients connect to.
    pub address: String,
    held: watch::Sender<bool>,
}

impl Relay {
    /// Starts a relay to `server`. It runs until the current runtime shuts down.
    ///
    /// # Panics
    ///
    /// Panics if no port is available.
    pub async fn to(server: String) -> Self {
        Self::through(server, |mut client, mut server| async move {
            tokio::io::copy(&mut client, &mut server).await.map(drop)
        })
        .await
    }

    /// Like [`to`](Self::to), but calls `requests` for each connection to forward the client's data to the
    /// server.
    ///
    /// # Panics
    ///
    /// Panics if no port is available.
    pub async fn through<F>(
        server: String,
        requests: impl Fn(OwnedReadHalf, OwnedWriteHalf) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let address = listener.local_addr().expect("a bound port").to_string();
        let held = watch::Sender::new(false);
        let gate = held.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = TcpStream::connect(&server).await.expect("the server listens");
                let (answers, server) = server.into_split();
                let (client, back) = client.into_split();
                tokio::spawn(pass(answers, back, gate.subscribe()));
                tokio::spawn(requests(client, server));
            }
        });
        Self { address, held }
    }

    /// Holds back the server's replies if `held` is `true`, and delivers them otherwise. Requests always
    /// pass.
    pub fn hold_answers(&self, held: bool) {
        self.held.send_replace(held);
    }
}

/// Forwards the server's replies unless they are held back.
async fn pass(
    mut server: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    mut held: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut bytes = [0; 4096];
    loop {
        let length = server.read(&mut bytes).await?;
        if length == 0 {
            return client.shutdown().await;
        }
        // Ignore a closed channel, because the relay keeps running after its handle is dropped.
        let _ = held.wait_for(|held| !held).await;
        client.write_all(&bytes[..length]).await?;
    }
}
