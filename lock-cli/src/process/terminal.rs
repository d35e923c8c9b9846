//! The terminal, as far as job control goes: lent to COMMAND's group, taken back, and Ctrl-Z.
//!
//! COMMAND is in a process group of its own, so it would be stopped when it reads the terminal or changes
//! its modes. So the terminal is lent to its group: before it starts, if standard input and output are
//! both the terminal; else only when COMMAND was stopped for want of it, because another member of our
//! pipeline (`polylock run … | less`) may need it itself.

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

    /// For a COMMAND that must do without it.
    pub(crate) fn none() -> Self {
        Self { device: None, lent: false, lend_again: false }
    }

    /// Whether COMMAND's group is to [take] it before COMMAND starts: it is ours, and no others may need it.
    pub(crate) fn lend_at_start(&mut self) -> bool {
        self.lent = io::stdin().is_terminal() && io::stdout().is_terminal() && self.is_ours();
        self.lent
    }

    /// Decides about a COMMAND that was stopped.
    ///
    /// One that wants the terminal gets it. Otherwise we are to stop, too, with all of our job, so that the
    /// shell sees it and the user can continue it. While we are stopped nothing renews the lock.
    pub(crate) fn stopped(&mut self, signal: Signal, group: Pid) -> Stop {
        let wants_it = signal == Signal::TTIN || signal == Signal::TTOU;
        if wants_it && self.lend(group) {
            return Stop::Continue;
        }
        if self.device.is_none() {
            return Stop::Leave;
        }
        if !system::has_job_control() {
            // Nobody could continue us. The kernel ignores Ctrl-Z in such a place.
            return if signal == Signal::TSTP { Stop::Continue } else { Stop::Leave };
        }
        self.lend_again = self.lent || wants_it;
        self.take_back();
        Stop::Together
    }

    /// To be called when we were continued, before COMMAND is.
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

    /// The signal that ended COMMAND, if it may come from a key. Then all of COMMAND's group has got it, but
    /// nobody else.
    pub(crate) fn typed(&self, exit: Exit) -> Option<Signal> {
        let Exit::Signal(signal) = exit else { return None };
        [Signal::INT, Signal::QUIT].into_iter().find(|key| self.lent && key.as_raw() == signal)
    }

    /// Lends it if it is ours to lend: not if we run in the background. A shell that gives it to us late,
    /// after we have lent it, makes it ours again.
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

/// Also from the background, where the kernel stops a caller that does not block TTOU.
fn set_foreground(device: &File, group: Pid) -> io::Result<()> {
    let mut blocked = SigSet::empty();
    blocked.add(Blocked::SIGTTOU);
    let before = blocked.thread_swap_mask(nix::sys::signal::SigmaskHow::SIG_BLOCK)?;
    let result = tcsetpgrp(device, group);
    before.thread_set_mask()?;
    Ok(result?)
}
