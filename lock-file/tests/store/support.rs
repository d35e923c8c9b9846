//! Helpers of the tests.

use std::{
    env, fs,
    io::{BufRead, BufReader, Read, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, Command, Stdio},
    time::Duration,
};

pub(crate) use lock_conformance::support::{TIMEOUT, busy, held};
use lock_core::{
    ErrorKind, Name, Result,
    backend::{Attempt, Backend, Busy, Claim, Grant, Owner, RecordWrite, Shares, Written},
    state::RecordVersion,
};
use lock_file::{FileBackend, FileOptions};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

/// A lease that is longer than any test.
pub(crate) const LONG: Duration = Duration::from_secs(60);

/// A lock directory for one test.
pub(crate) struct Locks {
    folder: TempDir,
}

impl Locks {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // Set the mode so that, whatever the umask is, other users can enter the folder but cannot write to it.
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        Self { folder }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.folder.path().join("locks")
    }

    pub(crate) fn state_file(&self, name: &str) -> PathBuf {
        self.path().join(format!("{name}.lock"))
    }

    pub(crate) fn claims_file(&self, name: &str) -> PathBuf {
        self.path().join(format!("{name}.claims"))
    }

    pub(crate) fn record_file(&self, name: &str) -> PathBuf {
        self.path().join(format!("{name}.record"))
    }

    pub(crate) async fn connect(&self) -> FileBackend {
        connect(&self.path()).await
    }

    /// Edits a state file as if it were from before a reboot, with another boot ID and a lease in the future.
    pub(crate) fn pretend_reboot(&self, name: &str) {
        self.pretend_container(name);
        self.edit(name, |record| {
            for moment in ["since", "until"] {
                if let Some(nanos) = record.get(moment).and_then(Value::as_u64) {
                    record[moment] = (nanos + 864_000_000_000_000).into();
                }
            }
        });
    }

    /// Changes a state file as if a container with its own boot ID had written it.
    pub(crate) fn pretend_container(&self, name: &str) {
        self.edit(name, |record| {
            if record.get("boot").is_some() {
                record["boot"] = "00000000-0000-4000-8000-000000000000".into();
            }
        });
    }

    /// Changes a state file as if a process without optional fields had written it.
    pub(crate) fn pretend_older_process(&self, name: &str) {
        self.edit(name, |contents| {
            for field in ["granted_at", "evicted"] {
                contents.as_object_mut().unwrap().remove(field);
            }
        });
    }

    /// Evicts the holders as an older polylock without shared locks does.
    pub(crate) fn pretend_older_eviction(&self, name: &str) {
        self.edit(name, |contents| {
            if let Some(evicted) = contents.get_mut("evicted") {
                *evicted = true.into();
            }
        });
    }

    fn edit(&self, name: &str, change: impl Fn(&mut Value)) {
        let file = fs::read(self.state_file(name)).unwrap();
        let pages = file.chunks(4096).map(|page| {
            let Some(text) = str::from_utf8(page).unwrap().trim_end().strip_prefix("polylock 2 ") else {
                return page.to_vec();
            };
            let mut record = serde_json::from_str(text.split_once(' ').unwrap().1).unwrap();
            change(&mut record);
            let record = record.to_string();
            let sum: String = Sha256::digest(&record)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{:4095}\n", format!("polylock 2 {sum} {record}\n")).into_bytes()
        });
        let pages = pages.collect::<Vec<_>>().concat();
        assert_ne!(pages, file);
        fs::write(self.state_file(name), pages).unwrap();
    }
}

pub(crate) async fn connect(path: &Path) -> FileBackend {
    FileBackend::connect(FileOptions::new(path)).await.unwrap()
}

/// Returns a new claim that waits in the queue if the lock is busy.
pub(crate) fn claim(name: &str, lease: Duration) -> Claim {
    Claim::new(Name::new(name).unwrap(), Owner::random().unwrap(), lease).queued(true)
}

/// Returns a new claim that queues for a part of a lock.
pub(crate) fn part(name: &str, shares: Shares) -> Claim {
    claim(name, LONG).sharing(shares)
}

/// Writes the record of a lock while the lock is held. Returns its version.
pub(crate) async fn write_record(backend: &FileBackend, name: &str, value: &str) -> RecordVersion {
    let claim = claim(name, LONG);
    let version = RecordVersion::new(held(backend, &claim).await.token, 1);
    let write = RecordWrite::new("", value.as_bytes(), version);
    assert_eq!(backend.write_record(&claim, &write).await.unwrap(), Written::Written);
    backend.release(&claim).await.unwrap();
    version
}

/// Acquires the lock and waits for it, as lock-core does.
pub(crate) async fn acquire(backend: &FileBackend, claim: &Claim) -> Grant {
    loop {
        match until_unlocked(|| backend.acquire(claim)).await {
            Attempt::Held(grant) => return grant,
            Attempt::Busy(Busy { notification: Some(notification), retry_within, .. }) => {
                let _ = tokio::time::timeout(retry_within, notification).await;
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Repeats a request while the state file is locked, as lock-core does. The process that has locked it may be
/// slow.
pub(crate) async fn until_unlocked<T, F: Future<Output = Result<T>>>(request: impl Fn() -> F) -> T {
    loop {
        match request().await {
            Err(error) if error.kind() == ErrorKind::Timeout => {}
            answer => return answer.unwrap(),
        }
    }
}

/// Returns a command that runs one of this program's ignored tests in a child process.
pub(crate) fn program(test: &str, locks: &Locks) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", test, "--ignored", "--nocapture"]).env("LOCK_FILE_TEST", locks.path());
    command
}

/// Another process that holds the lock `x`. It runs the ignored test `child` of this program.
///
/// The process ends when this value is dropped, or when the test process ends.
pub(crate) struct Holder {
    child: Child,
    _stdin: ChildStdin,
    /// The claim that holds the lock.
    pub(crate) claim: Claim,
    /// The token of the grant.
    pub(crate) token: u64,
    /// A child process that has inherited the liveness descriptor.
    pub(crate) child_pid: Option<Pid>,
}

impl Holder {
    pub(crate) fn start(locks: &Locks, lease: Duration, with_child: bool) -> Self {
        Self::start_with(locks, lease, with_child, Shares::ALL)
    }

    /// Starts a process that takes a share of the lock or joins its queue. The token of a queued process is 0.
    pub(crate) fn sharing(locks: &Locks, shares: Shares) -> Self {
        Self::start_with(locks, LONG, false, shares)
    }

    fn start_with(locks: &Locks, lease: Duration, with_child: bool, shares: Shares) -> Self {
        let mut child = program("processes::child", locks)
            .env("LOCK_FILE_TEST_LEASE", lease.as_millis().to_string())
            .env("LOCK_FILE_TEST_CHILD", with_child.to_string())
            .env("LOCK_FILE_TEST_SHARES", shares.count().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map(|line| line.unwrap())
            .find_map(|line| line.split_once("holding ").map(|(_, output)| output.to_owned()))
            .expect("the child holds the lock");
        let [owner, token, child_pid] = output.split(' ').collect::<Vec<_>>()[..] else { panic!("{output}") };
        let owner = Owner::from_hex(owner).unwrap();
        Self {
            child,
            _stdin: stdin,
            claim: Claim::new(Name::new("x").unwrap(), owner, lease),
            token: token.parse().unwrap(),
            child_pid: child_pid.parse().ok().and_then(Pid::from_raw),
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub(crate) fn kill_child(&mut self) {
        kill_process(self.child_pid.take().unwrap(), Signal::KILL).unwrap();
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        if let Some(pid) = self.child_pid {
            let _ = kill_process(pid, Signal::KILL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs in the process that [`Holder::start`] starts.
pub(crate) async fn hold_as_child() {
    let Some(path) = env::var_os("LOCK_FILE_TEST") else { return };
    let backend = connect(Path::new(&path)).await;
    let lease = env::var("LOCK_FILE_TEST_LEASE").unwrap().parse().map(Duration::from_millis).unwrap();
    let shares = env::var("LOCK_FILE_TEST_SHARES").unwrap().parse().map(Shares::new).unwrap().unwrap();
    let claim = claim("x", lease).sharing(shares);
    let token = match until_unlocked(|| backend.acquire(&claim)).await {
        Attempt::Held(grant) => grant.token.value(),
        _ => 0,
    };
    let child_pid = (env::var("LOCK_FILE_TEST_CHILD").unwrap() == "true").then(|| {
        let descriptor = backend.liveness().unwrap();
        rustix::io::fcntl_setfd(&descriptor, rustix::io::FdFlags::empty()).unwrap();
        Command::new("sleep").arg("60").stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap().id()
    });
    let mut out = std::io::stdout();
    let child_pid = child_pid.map_or_else(|| "-".into(), |id| id.to_string());
    writeln!(out, "holding {} {token} {child_pid}", claim.owner.to_hex()).unwrap();
    // Block until the parent test ends and closes our standard input.
    let _ = std::io::stdin().read(&mut [0]);
}

/// Returns an odd token that a new lock cannot get from the clock.
pub(crate) fn ahead_of_the_clock() -> u64 {
    (std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 86_400) * 1_000_000 + 1
}
