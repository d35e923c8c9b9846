//! Job control: lends the terminal to COMMAND's process group, takes it back, and handles Ctrl-Z.
//!
//! COMMAND runs in its own process group, so the kernel would stop it when it reads the terminal or changes the
//! terminal's modes. polylock therefore makes that group the foreground group. If standard input and output are both
//! the terminal, this happens before COMMAND starts. Otherwise, polylock waits until COMMAND is stopped for using the
//! terminal, because another member of the pipeline (`polylock run … | less`) may need the terminal itself.

use std::{
    fs::File,
    io::{self, IsTerminal},
};

use nix::sys::signal::{SigSet, Signal as Blocked};
use rustix::{
    process::{Pid, Signal},
    termios::{tcgetpgrp, tcsetpgrp},
};

use super::system;
use crate::output::exit::Exit;

const DEVICE: &str = "/dev/tty";

/// The controlling terminal, if there is one.
#[derive(Debug)]
pub(crate) struct Terminal {
    device: Option<File>,
    lent: bool,
    lend_again: bool,
}

/// What to do with a stopped COMMAND.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Continue,
    Leave,
    /// Stop our process group as well.
    Together,
}

impl Terminal {
    pub(crate) fn open() -> Self {
        Self { device: File::open(DEVICE).ok(), lent: false, lend_again: false }
    }

    /// Returns a placeholder for a COMMAND that must not get the terminal.
    pub(crate) fn none() -> Self {
        Self { device: None, lent: false, lend_again: false }
    }

    /// Returns `true` if COMMAND's group should [take] the terminal at startup, because we are in the foreground and
    /// not in a pipeline.
    pub(crate) fn lend_at_start(&mut self) -> bool {
        self.lent = io::stdin().is_terminal() && io::stdout().is_terminal() && self.is_ours();
        self.lent
    }

    /// Decides what to do after COMMAND was stopped by a signal.
    ///
    /// If COMMAND was stopped for using the terminal, it gets the terminal and continues. Otherwise, our process group
    /// must stop too, so that the shell notices and the user can resume the job. The lock is not renewed while we are
    /// stopped.
    pub(crate) fn stopped(&mut self, signal: Signal, group: Pid) -> Stop {
        let wants_it = signal == Signal::TTIN || signal == Signal::TTOU;
        if wants_it && self.lend(group) {
            return Stop::Continue;
        }
        if self.device.is_none() {
            return Stop::Leave;
        }
        if !system::has_job_control() {
            // Without job control, no shell could continue us, so ignore Ctrl-Z as the kernel would.
            return if signal == Signal::TSTP { Stop::Continue } else { Stop::Leave };
        }
        self.lend_again = self.lent || wants_it;
        self.take_back();
        Stop::Together
    }

    /// Lends the terminal again after a stop. Call this before continuing COMMAND.
    pub(crate) fn resumed(&mut self, group: Pid) {
        if std::mem::take(&mut self.lend_again) {
            self.lend(group);
        }
    }

    /// Takes the terminal back.
    pub(crate) fn take_back(&mut self) {
        if let Some(device) = &self.device
            && self.lent
            && let Some(own) = system::own_group()
        {
            let _ = set_foreground(device, own);
        }
        self.lent = false;
    }

    /// Returns the signal that ended COMMAND if it may have come from the keyboard. Such a signal has reached COMMAND's
    /// whole group, but no other process.
    pub(crate) fn typed(&self, exit: Exit) -> Option<Signal> {
        let Exit::Signal(signal) = exit else { return None };
        [Signal::INT, Signal::QUIT].into_iter().find(|key| self.lent && key.as_raw() == signal)
    }

    /// Lends the terminal to `group` if we are in the foreground. This can be needed twice, because a slow shell may
    /// put us in the foreground after we have already lent the terminal.
    fn lend(&mut self, group: Pid) -> bool {
        let lent = self.is_ours()
            && self.device.as_ref().is_some_and(|device| set_foreground(device, group).is_ok());
        self.lent |= lent;
        lent
    }

    fn is_ours(&self) -> bool {
        let foreground = self.device.as_ref().and_then(|device| tcgetpgrp(device).ok());
        foreground.is_some() && foreground == system::own_group()
    }
}

/// Makes the caller's group the terminal's foreground.
pub(super) fn take() {
    if let (Ok(device), Some(group)) = (File::open(DEVICE), system::own_group()) {
        let _ = set_foreground(&device, group);
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

/// Sets the terminal's foreground group. TTOU is blocked meanwhile, because the kernel would otherwise stop a caller in
/// the background.
fn set_foreground(device: &File, group: Pid) -> io::Result<()> {
    let mut blocked = SigSet::empty();
    blocked.add(Blocked::SIGTTOU);
    let before = blocked.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK)?;
    let result = tcsetpgrp(device, group);
    before.thread_set_mask()?;
    Ok(result?)
}
