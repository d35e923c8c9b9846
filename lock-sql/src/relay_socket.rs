use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Address, Owner},
};
#[cfg(not(unix))]
use tokio::net::{TcpListener as UnixListener, TcpStream as UnixStream};
#[cfg(unix)]
use tokio::net::{UnixListener, UnixStream};
use tokio::task::spawn_blocking;

use crate::{Dialect, on_blocking_thread};

/// The Unix socket on which a relay waits for the driver.
///
/// Any process that connects could log in with our client certificate, so other users must be kept out. On Linux, the
/// socket has an abstract name, which needs no file system, and accepts only this process. On other systems, the socket
/// is in a folder that only this user can enter.
pub(crate) struct RelaySocket {
    listener: UnixListener,
    folder: Option<Folder>,
}

/// Removes a folder when it is dropped.
struct Folder(PathBuf);

impl RelaySocket {
    /// Returns a new socket, and the address to give to the driver.
    pub(crate) async fn bind<D: Dialect>() -> Result<(Self, Address)> {
        if cfg!(not(unix)) {
            let text = "these TLS settings need a Unix socket, which this system lacks; verify the server's name too, \
                        with `sslmode=verify-full` or `ssl-mode=VERIFY_IDENTITY`, and name its CA in a file";
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        let name = format!("polylock-{}", &Owner::random()?.to_hex()[..16]);
        let bound = if cfg!(target_os = "linux") {
            let (address, socket) = D::socket_in(&format!("\0{name}"));
            listen(&socket).map(|listener| (Self { listener, folder: None }, address))
        } else {
            // Create the socket on a blocking thread, so that a slow disk cannot delay the thread that renews all
            // locks.
            on_blocking_thread(async move { Self::in_folder(&env::temp_dir(), &name, D::socket_in) }).await?
        };
        bound.map_err(|e| {
            let text = "these TLS settings need a Unix socket, which cannot be created";
            Error::new(ErrorKind::Unavailable, text).with_source(e)
        })
    }

    /// Waits for the driver, and removes the socket.
    pub(crate) async fn accept(self) -> io::Result<UnixStream> {
        loop {
            let (stream, _) = self.listener.accept().await?;
            if self.folder.is_some() {
                spawn_blocking(move || drop(self));
                return Ok(stream);
            }
            if is_from_this_process(&stream) {
                return Ok(stream);
            }
        }
    }

    /// Creates the socket in a private folder inside `temporary`. Falls back to `/tmp` if `temporary` is relative, is
    /// not writable, or is too long for the path of a socket.
    fn in_folder(
        temporary: &Path,
        name: &str,
        socket_in: fn(&str) -> (Address, String),
    ) -> io::Result<(Self, Address)> {
        let bind = |parent: &Path| {
            let folder = Folder::create(parent.join(name))?;
            let (address, socket) = socket_in(&folder.0.to_string_lossy());
            Ok((Self { listener: listen(&socket)?, folder: Some(folder) }, address))
        };
        // Skip a relative path, which the driver would interpret as a host name.
        temporary
            .is_absolute()
            .then(|| bind(temporary))
            .filter(Result::is_ok)
            .unwrap_or_else(|| bind("/tmp".as_ref()))
    }
}

impl Folder {
    fn create(path: PathBuf) -> io::Result<Self> {
        let builder = &mut fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
        builder.create(&path).map(|()| Self(path))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(unix)]
fn listen(socket: &str) -> io::Result<UnixListener> {
    UnixListener::bind(socket)
}

/// Always fails. A TCP port is no substitute for a Unix socket, because other users could connect to it.
#[cfg(not(unix))]
fn listen(_socket: &str) -> io::Result<UnixListener> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(unix)]
fn is_from_this_process(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|peer| peer.pid() == Some(std::process::id().cast_signed()))
}

#[cfg(not(unix))]
fn is_from_this_process(_stream: &UnixStream) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::{process::Command, thread};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn name() -> String {
        format!("polylock-{}", Owner::random().unwrap().to_hex())
    }

    async fn assert_accepts(socket: RelaySocket, path: &str) {
        let mut driver = UnixStream::connect(path).await.unwrap();
        driver.write_u8(7).await.unwrap();
        assert_eq!(socket.accept().await.unwrap().read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn another_process_is_not_taken_for_the_driver() {
        const NAME: &str = "POLYLOCK_RELAY_SOCKET";
        if let Ok(name) = env::var(NAME) {
            return UnixStream::connect(format!("\0{name}")).await.unwrap().write_u8(1).await.unwrap();
        }
        let name = name();
        let path = format!("\0{name}");
        let socket = RelaySocket { listener: listen(&path).unwrap(), folder: None };
        let mut other = Command::new(env::current_exe().unwrap());
        other.args(["--exact", thread::current().name().unwrap()]).env(NAME, name);
        assert!(other.output().unwrap().status.success());
        assert_accepts(socket, &path).await;
    }

    #[tokio::test]
    async fn a_folder_is_found_whatever_tmpdir_is() {
        let long = Folder::create(env::temp_dir().join(name().repeat(3))).unwrap();
        for temporary in [&*long.0, "/proc".as_ref(), ".".as_ref()] {
            let socket_in = |folder: &str| (Address::new(folder, 0), format!("{folder}/socket"));
            let (socket, address) = RelaySocket::in_folder(temporary, &name(), socket_in).unwrap();
            assert!(address.host.starts_with("/tmp/polylock-"), "{address}");
            assert_accepts(socket, &format!("{}/socket", address.host)).await;
        }
        assert_eq!(fs::read_dir(&long.0).unwrap().count(), 0);
    }
}
