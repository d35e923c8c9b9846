//! Servers for fixtures and other tests. They run as child processes of the test.

mod certificates;
mod clock;
mod directory;
mod etcd;
mod family;
mod garage;
mod kubernetes;
#[doc(hidden)]
pub mod list;
mod memcached;
mod minio;
mod mysql;
mod password_file;
mod postgres;
mod redis;
mod redis_cluster;
mod redis_quorum;
mod resp;
mod scratch;
mod sentinel;
mod server_process;
mod untuned;
mod zookeeper;

use std::{
    env,
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::PathBuf,
    process::Command,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

pub use certificates::Certificates;
pub use directory::Directory;
pub use etcd::Etcd;
pub use garage::Garage;
pub use kubernetes::Kubernetes;
pub use memcached::Memcached;
pub use minio::Minio;
pub use mysql::Mysql;
pub use postgres::{PgBouncer, Postgres};
pub use redis::Redis;
pub use redis_cluster::RedisCluster;
pub use redis_quorum::RedisQuorum;
pub use scratch::in_folder;
use scratch::template;
pub(crate) use scratch::{Scratch, scratch};
pub use sentinel::SentinelGroup;
use server_process::ServerProcess;
#[doc(hidden)]
pub use untuned::Untuned;
pub use zookeeper::ZooKeeper;

/// The timeout for any operation on a server, which is long enough for the slowest machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `is_true` until it returns `true`. An error counts as "not yet".
fn until(what: &str, mut is_true: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let answer = is_true();
        if matches!(answer, Ok(true)) {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(io::Error::other(format!("did not happen within {TIMEOUT:?}: {what} ({answer:?})")));
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Returns a free local address on which a server can listen.
///
/// # Errors
///
/// Returns an error if [`free_addresses`] fails.
pub fn free_address() -> io::Result<SocketAddr> {
    Ok(free_addresses(1)?[0])
}

/// Returns `count` distinct, free addresses on 127.0.0.1.
///
/// The ports are below Linux's default ephemeral range, so no client takes one while its server restarts. No other
/// caller gets them until this process ends, not even in another process.
///
/// # Errors
///
/// Returns an error if this machine has no address 127.0.0.1.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    /// Binding the UDP port with the same number reserves a TCP port even while no server listens on it.
    static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

    let mut addresses = Vec::new();
    while addresses.len() < count {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, fastrand::u16(10_000..32_000)));
        match UdpSocket::bind(address).and_then(|socket| TcpListener::bind(address).map(|_| socket)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            socket => {
                RESERVED.lock().unwrap_or_else(PoisonError::into_inner).push(socket?);
                addresses.push(address);
            }
        }
    }
    Ok(addresses)
}

/// Calls `start`, which chooses free ports. Tries again if another process takes one of the ports before the server
/// does.
fn on_free_ports<T>(mut start: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match start() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            result => return result,
        }
    }
}

/// Finds a program from conda-forge: at the path in `variable`, or else in `target/servers/FOLDER/bin`.
fn conda_program(variable: &str, folder: &str, program: &str) -> io::Result<PathBuf> {
    let (test, installed) = (env::current_exe()?, format!("servers/{folder}/bin/{program}"));
    let beside_the_test =
        || test.ancestors().map(|folder| folder.join(&installed)).find(|path| path.is_file());
    env::var_os(variable).map(PathBuf::from).or_else(beside_the_test).ok_or_else(|| {
        io::Error::other(format!(
            "there is no {program}; `cargo xtask servers` installs it with micromamba, or set {variable} to its path"
        ))
    })
}

/// Runs a program to its end. Returns its standard output, or its standard error as the error.
fn output_of(command: &mut Command) -> io::Result<String> {
    let output = command.output().map_err(|error| {
        let program = command.get_program().display();
        io::Error::other(format!("{program}: {error}; `cargo xtask servers` installs it"))
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
}

/// Sends a request on a new connection, and reads until the server closes it.
fn exchange(address: SocketAddr, request: &str, limit: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

fn version_of(program: &str) -> Option<String> {
    first_number(&Command::new(program).arg("--version").output().ok()?.stdout)
}

/// Returns the version in a program's output: the first number that contains a dot.
pub(crate) fn first_number(text: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(text);
    let mut words = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    words.find(|word| word.starts_with(|c: char| c.is_ascii_digit()) && word.contains('.')).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    /// Without reservations, 500 random ports would almost certainly contain a duplicate.
    #[test]
    fn a_port_is_given_out_once_although_nobody_listens_on_it() {
        let addresses: std::collections::HashSet<_> =
            (0..500).map(|_| super::free_address().unwrap()).collect();
        assert_eq!(addresses.len(), 500);
    }

    #[test]
    fn a_version_is_found_in_what_programs_say() {
        let version = |text: &str| super::first_number(text.as_bytes());
        assert_eq!(version("etcd Version: 3.4.23\nGit SHA: 1").as_deref(), Some("3.4.23"));
        assert_eq!(version("Redis server v=7.0.15 sha=00000000:0").as_deref(), Some("7.0.15"));
        assert_eq!(version("mariadbd  Ver 10.11.6-MariaDB-0+deb12u1").as_deref(), Some("10.11.6"));
        assert_eq!(version("15.8 (Debian 15.8-0+deb12u1)").as_deref(), Some("15.8"));
        assert_eq!(version("Zookeeper version: 3.8.0-1, built on").as_deref(), Some("3.8.0"));
        assert_eq!(version("none"), None);
    }
}
