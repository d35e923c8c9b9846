use std::{
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
};

use super::{Certificates, ServerProcess, TIMEOUT, free_address, on_free_ports, owned, version_of};
use crate::{Need, Server, ServerAction, process::guarded};

const PROGRAM: &str = "memcached";
const TLS: &str = "--enable-ssl";

/// A `memcached` process on a free port of this machine.
#[derive(Debug)]
pub struct Memcached {
    address: SocketAddr,
    options: Vec<String>,
    process: ServerProcess,
}

impl Memcached {
    /// The faults and features that this server supports.
    pub const OFFERS: &'static [Need] =
        &[Need::Wire, Need::ServerProcess, Need::DeleteRecord, Need::LoseData];

    /// Starts `memcached` and waits until it answers.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start() -> io::Result<Self> {
        Self::start_with(&[])
    }

    /// Like [`start`](Self::start), with further options.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start_with(options: &[&str]) -> io::Result<Self> {
        on_free_ports(|| {
            let (address, process) = (free_address()?, ServerProcess::new(PROGRAM)?);
            let server = Self { address, options: owned(options), process };
            server.run().map(|()| server)
        })
    }

    /// Starts a server that requires TLS and a client certificate. Create `files` with
    /// [`Certificates::with_authority`]. [`command`](Server::command) does not work on this server.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start_with_tls(files: &Certificates) -> io::Result<Self> {
        let [certificate, key, ca] = ["server.pem", "server.key", "ca.pem"].map(|name| files.file(name));
        let files = format!("ssl_chain_cert={certificate},ssl_key={key},ssl_ca_cert={ca},ssl_verify_mode=2");
        Self::start_with(&[TLS, "--extended", &files])
    }

    fn run(&self) -> io::Result<()> {
        let mut command = guarded(PROGRAM);
        let port = self.address.port().to_string();
        // memcached ignores `--user` unless the tests run as root.
        command.args(["--port", &port, "--listen", "127.0.0.1", "--user", "root", "--memory-limit", "16"]);
        command.args(&self.options);
        let has_tls = self.options.iter().any(|option| option == TLS);
        self.process.start(command, || {
            if has_tls {
                TcpStream::connect(self.address).is_ok()
            } else {
                self.command(&["version"]).is_ok()
            }
        })
    }
}

impl Server for Memcached {
    fn url(&self, link: Option<SocketAddr>) -> String {
        format!("memcached://{}", link.unwrap_or(self.address))
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.address)
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            // memcached always restarts empty.
            ServerAction::Start | ServerAction::StartEmpty => self.run(),
            ServerAction::DeleteRecord(key) => self.command(&["delete", key]).map(drop),
            ServerAction::LoseData => self.command(&["flush_all"]).map(drop),
            _ => self.process.act(action),
        }
    }

    fn version(&self) -> Option<String> {
        version_of(PROGRAM)
    }

    /// Sends a memcached command, and returns the lines of the answer. For example, `lru_crawler metadump all` lists
    /// the items.
    fn command(&self, words: &[&str]) -> io::Result<String> {
        let mut socket = TcpStream::connect_timeout(&self.address, TIMEOUT)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(format!("{}\r\n", words.join(" ")).as_bytes())?;
        let mut answer = Vec::new();
        for line in BufReader::new(socket).lines() {
            answer.push(line?);
            // Keep reading only within a list of keys or statistics, because other answers have a single line.
            if answer.last().is_some_and(|line| !line.starts_with("key=") && !line.starts_with("STAT ")) {
                break;
            }
        }
        Ok(answer.join("\n"))
    }
}
