//! Combines awkward commands with every way to kill or stop them, and checks that two commands never work at once.

use std::{
    fs,
    path::Path,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::support::{Process, Redis, TestDir, command_of, pid_in, run_at, runs, supervisor_of, until};

const LEASE: Duration = Duration::from_secs(5);
/// The grace leaves half a second for killing the remaining processes, which is longer than a busy machine stalls.
const TERMS: [&str; 2] = ["--ttl=3s", "--grace=2s"];
/// How many combinations are tried at once. They wait most of the time.
const AT_ONCE: usize = 24;

/// A script that uses flock(1) to detect whether another command is still working.
const WORK: &str = "exec 9>> working; flock --nonblock 9 || echo $POLYLOCK_FENCING_TOKEN >> overlaps; \
                    echo $$ > pid; while ! [ -e enough ]; do sleep 0.2; done";

const NEXT: &str =
    "exec 9>> working; flock --nonblock 9 || echo $POLYLOCK_FENCING_TOKEN >> overlaps; touch next";

/// A name, and the words of a command.
type Awkward = (&'static str, &'static [&'static str]);

const COMMANDS: &[Awkward] = &[
    ("a shell", &["sh", "-c", WORK]),
    ("timeout", &["timeout", "60", "sh", "-c", WORK]),
    // Only Linux lets the supervisor find what has left the process group.
    #[cfg(all(target_os = "linux", not(polylock_portable)))]
    ("a session of its own", &["setsid", "--wait", "sh", "-c", WORK]),
    ("nohup", &["nohup", "sh", "-c", WORK]),
    ("traps", &["sh", "-c", "trap '' TERM INT HUP QUIT USR1 USR2; eval \"$0\"", WORK]),
    (
        "no inherited descriptor",
        &["bash", "-c", "for fd in /dev/fd/*; do eval \"exec ${fd##*/}>&-\"; done; eval \"$0\"", WORK],
    ),
    #[cfg(all(target_os = "linux", not(polylock_portable)))]
    ("a daemon", &["sh", "-c", "(setsid sh -c \"$0\" &); sleep 1; flock working true", WORK]),
];

/// A command that changes its user, which makes the kernel clear the parent-death signal.
const ANOTHER_USER: Awkward =
    ("another user", &["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "sh", "-c", WORK]);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Run,
    Supervisor,
    Command,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Signal(Target, Signal),
    /// Stops the target for longer than the lease.
    Stop(Target),
    Loss,
}

const FAULTS: [Fault; 17] = [
    Fault::Signal(Target::Run, Signal::TERM),
    Fault::Signal(Target::Run, Signal::INT),
    Fault::Signal(Target::Run, Signal::HUP),
    Fault::Signal(Target::Run, Signal::QUIT),
    Fault::Signal(Target::Run, Signal::USR1),
    Fault::Signal(Target::Run, Signal::USR2),
    Fault::Signal(Target::Run, Signal::KILL),
    Fault::Stop(Target::Run),
    Fault::Signal(Target::Supervisor, Signal::TERM),
    Fault::Signal(Target::Supervisor, Signal::KILL),
    Fault::Stop(Target::Supervisor),
    Fault::Signal(Target::Command, Signal::TERM),
    Fault::Signal(Target::Command, Signal::INT),
    Fault::Signal(Target::Command, Signal::HUP),
    Fault::Signal(Target::Command, Signal::KILL),
    Fault::Stop(Target::Command),
    Fault::Loss,
];

#[test]
fn no_two_awkward_commands_work_at_once_on_a_directory() {
    try_on_a_directory(COMMANDS);
}

mod full {
    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn no_two_awkward_commands_work_at_once_on_redis() {
        super::try_on_redis(super::COMMANDS);
    }
}

#[test]
#[ignore = "needs root"]
fn no_two_commands_of_another_user_work_at_once() {
    try_on_a_directory(&[ANOTHER_USER]);
    try_on_redis(&[ANOTHER_USER]);
}

fn try_on_a_directory(commands: &[Awkward]) {
    let dir = TestDir::new();
    try_all(&dir, &dir.url(), commands);
}

fn try_on_redis(commands: &[Awkward]) {
    let (dir, redis) = (TestDir::new(), Redis::start());
    // Allow long timeouts, because this many processes are slow on a small machine.
    try_all(&dir, &format!("{}?connect_timeout=30s&request_timeout=2s", redis.url()), commands);
}

fn try_all(dir: &TestDir, url: &str, commands: &[Awkward]) {
    let pairs = commands.iter().flat_map(|command| FAULTS.map(|fault| (command, fault)));
    let (pairs, broken) = (Mutex::new(pairs.enumerate()), Mutex::new(Vec::new()));
    let start = Instant::now();
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                loop {
                    let Some((number, ((name, command), fault))) = pairs.lock().unwrap().next() else {
                        return;
                    };
                    let directory = dir.path(&number.to_string());
                    fs::create_dir(&directory).unwrap();
                    let overlaps = try_one(url, &directory, command, fault);
                    if !overlaps.is_empty() {
                        broken.lock().unwrap().push(format!("{name}, {fault:?}: {overlaps:?}"));
                    }
                }
            });
        }
    });
    eprintln!("{:?}", start.elapsed());
    let broken = broken.into_inner().unwrap();
    assert!(broken.is_empty(), "two were at work at once:\n{}", broken.join("\n"));
}

/// Runs two commands in turn, and injects the fault into the first. Returns the overlaps that they have detected.
fn try_one(url: &str, directory: &Path, command: &[&str], fault: Fault) -> String {
    let lock = directory.file_name().unwrap().to_str().unwrap();
    // Make the directory writable for everybody, because one of the commands runs as another user.
    let everybody = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    fs::set_permissions(directory, everybody).unwrap();
    let most = if fault == Fault::Loss { "--max-hold=1s" } else { "--max-hold=1h" };
    let arguments = [&[lock, most], &TERMS[..], &["--"], command].concat();
    let mut first = Process::start(&mut run_at(url, directory, &arguments));
    until("COMMAND works", || directory.join("pid").exists() || !first.is_running());
    // The command may have been ended before it wrote its pid, by the planned loss or because the machine was too busy
    // to renew.
    let lost = fault == Fault::Loss || !first.is_running() && first.code() == Some(79);
    let worker = (!lost).then(|| pid_in(&directory.join("pid")));
    let processes = worker.map(|_| Processes::of(first.pid()));
    processes.iter().for_each(|processes| processes.meet(fault));
    let mut second = Process::start(&mut run_at(url, directory, &[lock, "--", "sh", "-c", NEXT]));
    // Wait until the second command has run, or the first has kept the lock for longer than a lease.
    let start = Instant::now();
    until("the lock passes on or is kept", || {
        directory.join("next").exists() || start.elapsed() > LEASE + Duration::from_secs(1)
    });
    processes.iter().for_each(|processes| processes.go_on_after(fault));
    fs::write(directory.join("enough"), "").unwrap();
    until("both end", || !first.is_running() && !second.is_running());
    assert_eq!(second.code(), Some(0), "{}", second.errors());
    until("nobody is left", || worker.is_none_or(|worker| !runs(worker)));
    fs::read_to_string(directory.join("overlaps")).unwrap_or_default()
}

struct Processes {
    run: Pid,
    supervisor: Pid,
    command: Pid,
}

impl Processes {
    fn of(run: Pid) -> Self {
        let supervisor = supervisor_of(run);
        Self { run, supervisor, command: command_of(supervisor) }
    }

    fn meet(&self, fault: Fault) {
        match fault {
            Fault::Signal(target, signal) => self.send(target, signal),
            Fault::Stop(target) => self.send(target, Signal::STOP),
            Fault::Loss => {}
        }
    }

    fn go_on_after(&self, fault: Fault) {
        if let Fault::Stop(target) = fault {
            self.send(target, Signal::CONT);
        }
    }

    fn send(&self, target: Target, signal: Signal) {
        // The target may have exited already.
        let _ = match target {
            Target::Run => kill_process(self.run, signal),
            Target::Supervisor => kill_process(self.supervisor, signal),
            Target::Command => kill_process_group(self.command, signal),
        };
    }
}
