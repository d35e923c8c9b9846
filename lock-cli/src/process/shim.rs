//! The step between us and COMMAND: asks the kernel to kill it when we die, and becomes it.

use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    os::unix::process::CommandExt,
    process::Command,
};

use rustix::process::{Pid, getppid};

use super::{file_limit, other_user, system, terminal};
use crate::output::{exit, log};

pub(super) const ARGUMENT: &str = "__shim";
/// The argument that has COMMAND's group take the terminal.
pub(super) const FOREGROUND: &str = "foreground";
/// This variable is set if the shim is to report its errors as JSON.
pub(super) const LOGS_JSON: &str = "POLYLOCK_SHIM_LOGS_JSON";

/// The command that starts COMMAND as a child of `parent`, which is killed when `parent` is.
pub(super) fn command(parent: Pid, foreground: &OsStr, command: &[OsString]) -> Command {
    let mut shim = super::this_binary();
    shim.arg(ARGUMENT).arg(parent.as_raw_nonzero().to_string()).arg(foreground).args(command);
    shim
}

/// What the shim does: `__shim PARENT FOREGROUND COMMAND…`. Returns only if COMMAND cannot be executed.
pub(super) fn become_command(mut args: impl Iterator<Item = OsString>) -> u8 {
    let (parent, foreground) = (args.next(), args.next());
    let Some(program) = args.next() else { return exit::USAGE };
    let mut command = Command::new(&program);
    if env::var_os(LOGS_JSON).is_some() {
        command.env_remove(LOGS_JSON);
        log::start(log::Format::Json, 0, false);
    }
    file_limit::restore(&mut command);
    // In this order, because a change of the user clears the death signal.
    if let Err(error) = other_user::enter(&mut command).and_then(|()| die_with(parent.as_deref())) {
        exit::complain(&format!("COMMAND is not started: {error}"));
        return exit::INTERNAL;
    }
    if foreground.is_some_and(|foreground| foreground == FOREGROUND) {
        terminal::take();
    }
    // `exec` also resets SIGPIPE, which Rust ignores.
    let error = command.args(args).exec();
    exit::complain(&format!("{}: {error}", program.display()));
    if error.kind() == io::ErrorKind::NotFound { exit::NOT_FOUND } else { exit::NOT_EXECUTABLE }
}

fn die_with(parent: Option<&OsStr>) -> io::Result<()> {
    system::die_with_parent()?;
    // The signal is sent from now on only: the parent may have died before.
    let now = getppid().map(|pid| pid.as_raw_nonzero().to_string());
    match now.as_deref().map(OsStr::new) == parent {
        true => Ok(()),
        false => Err(io::Error::other("polylock is gone")),
    }
}
