mod pgbouncer;
mod processes;
mod programs;

use std::{
    fs::{self, File},
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Signal, getppid};

pub use self::pgbouncer::PgBouncer;
use self::{
    processes::{end, family, pid_of, signal, stop, wait_for_end},
    programs::{as_server, give_to_server, program, server, stdout_of},
};
use super::{
    Scratch, clock::WallClock, first_number, free_address, password_file::PasswordFile, scratch, shared,
};
use crate::{Need, Server, ServerAction, process::spawn};

/// A PostgreSQL server on a free port of this machine, its data in memory; with a database `locks` and a user
/// `locks`.
#[derive(Debug)]
pub struct Postgres {
    address: SocketAddr,
    options: Vec<String>,
    root: Scratch,
    process: Mutex<Option<Child>>,
    clock: Mutex<Option<WallClock>>,
}

impl Postgres {
    /// What a fixture with this server can offer.
    pub const OFFERS: &'static [Need] = &[
        Need::Wire,
        Need::ServerProcess,
        Need::DeleteRecord,
        Need::LoseData,
        Need::KillClients,
        Need::ChangePassword,
        Need::StepClock,
    ];

    /// Starts `postgres` with these settings, such as `synchronous_commit=off`, and waits until it answers.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start(settings: &[&str]) -> io::Result<Self> {
        Self::start_with(settings, Self::make_data)
    }

    /// Starts a standby, which receives all changes from this server.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn standby(&self) -> io::Result<Self> {
        Self::start_with(&[], |standby| {
            give_to_server(standby.root.path())?;
            let mut copy = as_server("pg_basebackup");
            copy.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--username=postgres"]);
            copy.arg(format!("--host={}", self.root.path().display()));
            copy.arg(format!("--port={}", self.address.port())).arg("--pgdata").arg(standby.data());
            stdout_of(copy.output()?).map(drop)
        })
    }

    fn start_with(settings: &[&str], make_data: impl Fn(&Self) -> io::Result<()>) -> io::Result<Self> {
        let options: Vec<_> = settings.iter().map(|setting| format!("--{setting}")).collect();
        loop {
            let address = free_address()?;
            let server = Self {
                address,
                options: options.clone(),
                root: scratch()?,
                process: Mutex::default(),
                clock: Mutex::default(),
            };
            make_data(&server)?;
            match server.run() {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result.map(|()| server),
            }
        }
    }

    /// Where clients connect.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs statements as the superuser `postgres`, and returns their rows as tab-separated lines.
    ///
    /// # Errors
    ///
    /// Returns an error if a statement fails or the `psql` program is missing.
    pub fn sql(&self, text: &str) -> io::Result<String> {
        let mut command = self.client();
        stdout_of(command.args(["--command", text]).output()?)
    }

    /// `psql`, connected as the superuser.
    fn client(&self) -> Command {
        let mut command = Command::new(program("psql"));
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--field-separator=\t"]);
        command.args(["--set=ON_ERROR_STOP=1", "--username=postgres", "--dbname=locks"]);
        command.arg(format!("--port={}", self.address.port()));
        command.arg(format!("--host={}", self.root.path().display()));
        command
    }

    /// A fresh data directory. It is made once, and copied from then on.
    ///
    /// The programs of one test run share the template, which is named after their parent process.
    fn make_data(&self) -> io::Result<()> {
        let parent = getppid().map_or(0, |pid| pid.as_raw_nonzero().get());
        let shared = shared(&format!("{parent}-postgres"))?;
        let one_at_a_time = File::create(shared.join("lock"))?;
        one_at_a_time.lock()?;
        let template = shared.join("data");
        if !template.is_dir() {
            self.make_template(&template)?;
        }
        give_to_server(self.root.path())?;
        let mut copy = as_server("cp");
        stdout_of(copy.arg("-r").args([&template, &self.data()]).output()?).map(drop)
    }

    /// Makes a data directory with the database and its user, in the server's single-user mode.
    fn make_template(&self, template: &Path) -> io::Result<()> {
        let made = template.with_extension("made");
        let _ = fs::remove_dir_all(&made);
        fs::create_dir(&made)?;
        give_to_server(&made)?;
        let mut init = as_server("initdb");
        init.args(["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8"]);
        init.args(["--wal-segsize=1", "--no-sync", "--no-instructions", "--pgdata"]).arg(&made);
        stdout_of(init.output()?)?;
        // The hash is that of the password `secret`. This one costs a client the least time.
        let access = "local all all trust\nlocal replication all trust\nhost all all 127.0.0.1/32 md5\n";
        fs::write(made.join("pg_hba.conf"), access)?;
        for (database, text) in [
            ("postgres", "CREATE ROLE locks LOGIN PASSWORD 'secret'"),
            ("postgres", "CREATE DATABASE locks OWNER locks"),
        ] {
            let mut single = as_server("postgres");
            single.args(["--single", "-c", "password_encryption=md5", "-F", "-D"]).arg(&made).arg(database);
            let mut single =
                single.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
            if let Some(mut input) = single.stdin.take() {
                io::Write::write_all(&mut input, text.as_bytes())?;
            }
            stdout_of(single.wait_with_output()?)?;
        }
        fs::rename(&made, template)
    }

    fn password_file(&self) -> PasswordFile {
        PasswordFile::in_folder(self.root.path())
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn run(&self) -> io::Result<()> {
        let root = self.root.path();
        let log = root.join("log");
        let mut command = server("postgres")?;
        if let Some(clock) = &*self.clock.lock().unwrap_or_else(PoisonError::into_inner) {
            clock.rule(&mut command);
        }
        command.arg("-D").arg(self.data());
        command.arg(format!("--port={}", self.address.port()));
        command.arg(format!("--unix_socket_directories={}", root.display()));
        command.args(["--listen_addresses=127.0.0.1", "--max_connections=500", "--shared_buffers=16MB"]);
        // Other kinds of memory would outlive a server that is killed.
        command.arg("--dynamic_shared_memory_type=mmap");
        // The machine does not crash, so everything that the server has written stays.
        command.args(["--fsync=off", "--full_page_writes=off", "--min_wal_size=2MB", "--max_wal_size=16MB"]);
        command.args(&self.options);
        let output = File::create(&log)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let mut child = spawn(command)?;

        let deadline = Instant::now() + Duration::from_secs(20);
        while !self.is_ready(child.id()) {
            if let Some(status) = child.try_wait()? {
                let log = fs::read_to_string(&log)?;
                if log.to_lowercase().contains("address already in use") {
                    return Err(io::ErrorKind::AddrInUse.into());
                }
                let hint = if status.code() == Some(127) { "; install postgresql" } else { "" };
                return Err(io::Error::other(format!("postgres ended with {status}{hint}\n{log}")));
            }
            if Instant::now() > deadline {
                end(&mut child)?;
                let log = fs::read_to_string(&log)?;
                return Err(io::Error::other(format!("postgres does not answer\n{log}")));
            }
            thread::sleep(Duration::from_millis(5));
        }
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = Some(child);
        Ok(())
    }

    /// Returns `true` if this process has written into its file that it accepts connections.
    fn is_ready(&self, process: u32) -> bool {
        let state = fs::read_to_string(self.data().join("postmaster.pid")).unwrap_or_default();
        let lines: Vec<_> = state.lines().map(str::trim).collect();
        lines.first() == Some(&&*process.to_string()) && lines.get(7) == Some(&"ready")
    }

    /// Stops all processes of the server.
    fn stop(&self) -> io::Result<()> {
        let process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        stop(process.as_ref().ok_or_else(|| io::Error::other("the server is not running"))?)
    }

    fn resume(&self) -> io::Result<()> {
        let process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        let process = process.as_ref().ok_or_else(|| io::Error::other("the server is not running"))?;
        for pid in family(process)? {
            signal(pid, Signal::CONT)?;
        }
        Ok(())
    }

    fn kill(&self) -> io::Result<()> {
        let process = self.process.lock().unwrap_or_else(PoisonError::into_inner).take();
        process.map_or(Ok(()), |mut child| end(&mut child))
    }

    fn step_clock(&self, seconds: i64) -> io::Result<()> {
        WallClock::step_of(&self.clock, self.root.path(), seconds, || {
            self.kill()?;
            self.run()
        })
    }
}

impl Server for Postgres {
    fn url(&self, link: Option<SocketAddr>) -> String {
        let address = link.unwrap_or(self.address);
        match self.password_file().url_option() {
            Some(option) => format!("postgres://locks@{address}/locks?tls=off&{option}"),
            None => format!("postgres://locks:secret@{address}/locks?tls=off"),
        }
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.address)
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match action {
            ServerAction::Stop => self.stop(),
            ServerAction::Continue => self.resume(),
            ServerAction::Kill => self.kill(),
            ServerAction::Start => self.run(),
            ServerAction::StartEmpty => {
                fs::remove_dir_all(self.data())?;
                self.make_data()?;
                self.run()
            }
            ServerAction::DeleteRecord(row) => self.sql(&format!("DELETE FROM {row}")).map(drop),
            ServerAction::LoseData => self.sql("DROP SCHEMA polylock CASCADE").map(drop),
            ServerAction::KillClients => {
                let kill = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'locks'";
                self.sql(kill).map(drop)
            }
            ServerAction::StepClock(seconds) => self.step_clock(seconds),
        }
    }

    fn change_password(&self) -> io::Result<()> {
        self.password_file().change(|new| {
            self.sql(&format!("SET password_encryption = md5; ALTER ROLE locks PASSWORD '{new}'"))
        })
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        self.sql(&words.join(" "))
    }

    fn version(&self) -> Option<String> {
        first_number(self.sql("SHOW server_version").ok()?.as_bytes())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A killed server leaves a memory segment behind, so ask it to shut down first.
        let _ = self.resume();
        if let Some(child) = &*self.process.lock().unwrap_or_else(PoisonError::into_inner) {
            let _ = pid_of(child.id()).map(|pid| signal(pid, Signal::QUIT));
            wait_for_end(child.id(), Duration::from_secs(2));
        }
        if let Err(error) = self.kill() {
            eprintln!("postgres could not be ended: {error}");
        }
    }
}
