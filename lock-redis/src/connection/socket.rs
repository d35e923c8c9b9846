use std::{io, path::Path, time::Duration};

use redis::io::tcp::socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

// With these settings, Linux notices within about ten seconds that the peer of an idle connection is gone.
const KEEPALIVE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// A Unix socket, or a TCP socket with or without TLS.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

#[cfg(unix)]
pub(super) async fn open_unix(path: &Path) -> io::Result<Box<dyn Socket>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
pub(super) async fn open_unix(_: &Path) -> io::Result<Box<dyn Socket>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Sets the options of a new TCP socket.
pub(super) fn configure(tcp: TcpStream) -> io::Result<Box<dyn Socket>> {
    // Close with a TCP reset, so that the kernel discards unsent data. Otherwise, an abandoned acquire could arrive
    // after the release that was meant to undo it.
    tcp.set_zero_linger()?;
    let settings = SockRef::from(&tcp);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE_INTERVAL);
    settings.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    settings.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    Ok(Box::new(tcp))
}
