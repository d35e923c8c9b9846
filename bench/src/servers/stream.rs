//! Opens the benchmark's own connections, with TLS if the URL asks for it.

use polylock::backend::{Address, Login, TlsMode};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::failure::Result;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects by TCP. With TLS, the server's certificate must have `name`.
pub(super) async fn tcp(address: &Address, name: &str, login: &Login) -> Result<Box<dyn Stream>> {
    let socket = TcpStream::connect((address.host.as_str(), address.port)).await?;
    socket.set_nodelay(true)?;
    protect(socket, name, login).await
}

/// Does the TLS handshake, if `login` asks for TLS.
pub(super) async fn protect(
    socket: impl Stream + 'static,
    name: &str,
    login: &Login,
) -> Result<Box<dyn Stream>> {
    if login.tls_mode() == TlsMode::Off {
        return Ok(Box::new(socket));
    }
    Ok(Box::new(lock_tls::Connector::new(&login.tls, &[]).await?.connect(name, socket).await?))
}

/// Sends one request on a new connection, and returns all that the server sends until it closes.
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(super) async fn ask(target: &crate::target::Target, address: &Address, request: &str) -> Option<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let mut stream = tcp(address, &address.host, &super::login::of(target).ok()?).await.ok()?;
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;
    let mut answer = Vec::new();
    // Ignore errors, because a server may close the connection without ending TLS first.
    let _ = stream.read_to_end(&mut answer).await;
    Some(String::from_utf8_lossy(&answer).into_owned())
}
