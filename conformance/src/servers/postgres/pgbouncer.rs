use std::{
    fs::{self, File},
    io,
    net::{SocketAddr, TcpStream},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use super::{
    super::free_address,
    Postgres,
    programs::{give_to_server, server},
};
use crate::{
    Need, Server, ServerAction,
    process::{kill, spawn},
    servers::{Scratch, ServerProcess, scratch},
};

/// PgBouncer in transaction mode, in front of a PostgreSQL server.
///
/// Actions that stop, kill or start the server apply to both. Other actions apply to PostgreSQL.
#[derive(Debug)]
pub struct PgBouncer {
    /// The server behind it.
    pub server: Postgres,
    address: SocketAddr,
    root: Scratch,
    process: ServerProcess,
}

impl PgBouncer {
    /// What a fixture with this server can offer.
    pub const OFFERS: &'static [Need] = &[
        Need::Wire,
        Need::ServerProcess,
        Need::DeleteRecord,
        Need::LoseData,
        Need::KillClients,
        Need::StepClock,
    ];

    /// Starts both, and waits until they answer.
    ///
    /// # Errors
    ///
    /// Returns an error if a server cannot be started. The error includes the end of its log.
    pub fn start() -> io::Result<Self> {
        let server = Postgres::start(&[])?;
        let mut pooler =
            Self { address: server.address(), server, root: scratch()?, process: ServerProcess::default() };
        loop {
            pooler.address = free_address()?;
            match pooler.run() {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result.map(|()| pooler),
            }
        }
    }

    /// Where clients connect.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn run(&self) -> io::Result<()> {
        let folder = self.root.path();
        let (log, users, settings) = (folder.join("log"), folder.join("users"), folder.join("pgbouncer.ini"));
        fs::write(&users, "\"locks\" \"secret\"\n")?;
        let text = format!(
            "[databases]\n\
             locks = host=127.0.0.1 port={}\n\
             [pgbouncer]\n\
             pool_mode = transaction\n\
             listen_addr = 127.0.0.1\n\
             listen_port = {}\n\
             unix_socket_dir =\n\
             auth_type = trust\n\
             auth_file = {}\n\
             max_client_conn = 1000\n\
             server_login_retry = 0.1\n",
            self.server.address().port(),
            self.address.port(),
            users.display()
        );
        fs::write(&settings, text)?;
        give_to_server(folder)?;
        let mut command = server("pgbouncer")?;
        let output = File::create(&log)?;
        command.arg(settings).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let mut child = spawn(command)?;

        let deadline = Instant::now() + Duration::from_secs(20);
        while TcpStream::connect(self.address).is_err() {
            let ended = child.try_wait()?;
            if ended.is_none() && Instant::now() < deadline {
                thread::sleep(Duration::from_millis(2));
                continue;
            }
            kill(&mut child)?;
            let log = fs::read_to_string(&log)?;
            if log.contains("Address already in use") {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let hint =
                if ended.is_some_and(|status| status.code() == Some(127)) { "; install it" } else { "" };
            return Err(io::Error::other(format!("pgbouncer does not answer{hint}\n{log}")));
        }
        self.process.set(child);
        Ok(())
    }
}

impl Server for PgBouncer {
    /// Clients listen for notifications directly on PostgreSQL, not through the pooler.
    fn url(&self, link: Option<SocketAddr>) -> String {
        let pooler = link.unwrap_or(self.address);
        format!("postgres://locks:secret@{pooler}/locks?tls=off&listen={}", self.server.address())
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.address)
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::Stop => self.process.signal(Signal::STOP)?,
            ServerAction::Continue => self.process.signal(Signal::CONT)?,
            ServerAction::Kill => self.process.kill()?,
            _ => {}
        }
        self.server.act(action)?;
        match action {
            ServerAction::Start | ServerAction::StartEmpty => self.run(),
            _ => Ok(()),
        }
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        self.server.command(words)
    }

    fn version(&self) -> Option<String> {
        self.server.version()
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        if let Err(error) = self.process.kill() {
            eprintln!("pgbouncer could not be ended: {error}");
        }
    }
}
