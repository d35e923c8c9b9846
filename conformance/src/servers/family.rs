//! Sends signals to all processes of a server. Signalling the process group is not enough, because each PostgreSQL
//! process has its own group.

use std::{
    fs, io,
    process::Child,
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::wait_until_stopped;

/// Stops all processes of a server, and returns their IDs. The main process is stopped first, so that it cannot start
/// new children.
pub(super) fn stop(server: &Child) -> io::Result<Vec<Pid>> {
    signal(Pid::from_child(server), Signal::STOP)?;
    wait_until_stopped(server.id());
    let family = family(server);
    for &pid in &family {
        signal(pid, Signal::STOP)?;
        wait_until_stopped(pid.as_raw_nonzero().get().cast_unsigned());
    }
    Ok(family)
}

pub(super) fn resume(server: &Child) -> io::Result<()> {
    family(server).into_iter().try_for_each(|pid| signal(pid, Signal::CONT))
}

/// Kills all processes of a server and waits for them to exit, so that none can still write after a restart.
pub(super) fn kill(server: &mut Child) -> io::Result<()> {
    if server.try_wait()?.is_some() {
        return Ok(());
    }
    let family = stop(server)?;
    for &pid in &family {
        signal(pid, Signal::KILL)?;
    }
    server.wait()?;
    for pid in family {
        wait_for_end(pid, Duration::MAX);
    }
    Ok(())
}

/// Sends SIGQUIT to a server, and waits up to two seconds for it to exit.
pub(super) fn quit(server: &Child) -> io::Result<()> {
    resume(server)?;
    signal(Pid::from_child(server), Signal::QUIT)?;
    wait_for_end(Pid::from_child(server), Duration::from_secs(2));
    Ok(())
}

fn wait_for_end(process: Pid, limit: Duration) {
    let since = Instant::now();
    let state = format!("/proc/{process}/stat");
    let runs = || fs::read_to_string(&state).is_ok_and(|state| !state.contains(") Z "));
    while runs() && since.elapsed() < limit {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Returns the server's main process and its children.
fn family(server: &Child) -> Vec<Pid> {
    let first = Pid::from_child(server);
    let children = fs::read_to_string(format!("/proc/{first}/task/{first}/children")).unwrap_or_default();
    let children = children.split_whitespace().filter_map(|child| Pid::from_raw(child.parse().ok()?));
    std::iter::once(first).chain(children).collect()
}

/// Signals a process, which may have ended by itself.
fn signal(pid: Pid, signal: Signal) -> io::Result<()> {
    match kill_process(pid, signal) {
        Err(rustix::io::Errno::SRCH) => Ok(()),
        result => Ok(result?),
    }
}
