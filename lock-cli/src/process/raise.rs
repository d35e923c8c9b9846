//! Ends this process by a signal, as COMMAND ended, instead of with an exit code.
//!
//! A shell ends a script after Ctrl-C only if the command that it waits for has died of INT.

use std::{ffi::OsString, os::unix::process::CommandExt};

use rustix::process::{Signal, getpid, kill_process};

use crate::output::exit;

pub(super) const ARGUMENT: &str = "__raise";

/// Terminates this process with a signal, even if a handler is installed for it. Returns only on failure.
pub(crate) fn die_of(signal: i32) {
    // Re-execute this binary to raise the signal, because only `exec` restores a signal's default action without
    // `unsafe`.
    let _ = super::this_binary().arg(ARGUMENT).arg(signal.to_string()).exec();
}

/// Runs `__raise SIGNAL`. Returns if the signal is ignored, as it is in the first process of a container.
pub(super) fn raise(mut args: impl Iterator<Item = OsString>) -> u8 {
    let Some(signal) = args.next().and_then(|signal| signal.to_str()?.parse().ok()) else {
        return exit::USAGE;
    };
    if let Some(signal) = Signal::from_named_raw(signal) {
        // Avoid a second core dump in addition to COMMAND's.
        super::system::leave_no_core();
        let _ = kill_process(getpid(), signal);
    }
    exit::signalled(signal)
}
