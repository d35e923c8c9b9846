use std::{
    env,
    ffi::OsStr,
    fs, io,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    sync::{
        LazyLock,
        mpsc::{Sender, SyncSender, channel, sync_channel},
    },
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal};
use serde::Serialize;

/// The environment variable that makes this program act as the child process of a `Holder`.
pub(crate) const ROLE: &str = "POLYLOCK_CONFORMANCE_ROLE";
const PARENT: &str = "POLYLOCK_CONFORMANCE_PARENT";

/// Returns a command that runs `program` in its own process group, and that is killed when this process ends.
///
/// util-linux's `setpriv` sets the parent-death signal and then executes `program`. If `setpriv` is not installed, the
/// program keeps running after the test is killed.
pub(crate) fn guarded(program: impl AsRef<OsStr>) -> Command {
    static HAS_SETPRIV: LazyLock<bool> = LazyLock::new(|| {
        Command::new("setpriv").args(["--pdeathsig=KILL", "true"]).output().is_ok_and(|o| o.status.success())
    });
    let mut command = Command::new(if *HAS_SETPRIV { "setpriv".as_ref() } else { program.as_ref() });
    if *HAS_SETPRIV {
        command.arg("--pdeathsig=KILL").arg(program);
    }
    command.process_group(0);
    command
}

/// Starts this program again, with `setting` as JSON in an environment variable, and with pipes for input and output.
pub(crate) fn reexecute(variable: &str, setting: &impl Serialize) -> io::Result<Child> {
    spawn(this_program(variable, setting)?)
}

/// Returns the command that [`reexecute`] starts.
pub(crate) fn this_program(variable: &str, setting: &impl Serialize) -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.env(variable, serde_json::to_string(setting)?).env(PARENT, std::process::id().to_string());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    Ok(command)
}

/// Arranges for this process to be killed when its parent exits.
pub(crate) fn die_with_parent() {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::KILL)) {
        eprintln!("cannot set the parent-death signal: {error}");
    }
    // Exit now if the parent has already exited, which can happen before the death signal is set.
    let parent = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().to_string());
    if env::var(PARENT).ok().is_some_and(|expected| Some(expected) != parent) {
        std::process::exit(1);
    }
}

/// Starts a child from a thread that lives as long as this process.
///
/// The kernel sends the death signal when the *thread* that made the child ends, and cases run on
/// threads that end with them.
pub(crate) fn spawn(command: Command) -> io::Result<Child> {
    let (reply, started) = sync_channel(1);
    let gone = || io::Error::other("the thread that starts children is gone");
    SPAWNER.send((command, reply)).map_err(|_| gone())?;
    started.recv().map_err(|_| gone())?
}

type Instruction = (Command, SyncSender<io::Result<Child>>);

static SPAWNER: LazyLock<Sender<Instruction>> = LazyLock::new(|| {
    let (orders, inbox) = channel::<Instruction>();
    thread::spawn(move || {
        for (mut command, reply) in inbox {
            // Kill the child if the caller is no longer there to receive it.
            if let Err(unwanted) = reply.send(command.spawn())
                && let Ok(mut child) = unwanted.0
            {
                let _ = child.kill();
            }
        }
    });
    orders
});

/// Signals every process in a child's group. For a stop signal, waits until the child has stopped.
pub(crate) fn signal(child: &Child, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| io::Error::other("the child's process id is out of range"))?;
    rustix::process::kill_process_group(pid, signal)?;
    if signal == Signal::STOP {
        wait_until_stopped(child.id());
    }
    Ok(())
}

/// Waits until all threads of the process have stopped. Sending the signal does not wait for that.
pub(crate) fn wait_until_stopped(process: u32) {
    let threads = format!("/proc/{process}/task");
    let is_stopped = |thread: fs::DirEntry| {
        let state = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        state.rsplit_once(") ").is_none_or(|(_, state)| state.starts_with(['T', 'Z', 'X']))
    };
    // Do not wait if `/proc` does not list the threads, because their state is then unknown.
    while fs::read_dir(&threads).is_ok_and(|threads| !threads.flatten().all(is_stopped)) {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Kills a child's process group, and reaps the child.
pub(crate) fn kill(child: &mut Child) -> io::Result<()> {
    if child.try_wait()?.is_none() {
        signal(child, Signal::KILL)?;
        child.wait()?;
    }
    Ok(())
}
