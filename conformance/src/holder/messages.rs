use std::{path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

/// The configuration of a child. All times in these messages count from the start of the boot clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setting {
    pub(crate) url: String,
    /// The ttl and the request timeout, or `None` for the defaults.
    pub(crate) ttl: Option<Duration>,
}

/// An instruction for a child, which is sent as one line of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case")]
pub(crate) enum Instruction {
    /// Wait for the lock.
    Acquire { name: String },
    /// Report the state of the guard.
    Look,
    /// Release the guard.
    Release,
    /// Add one to the number in the file, under the lock.
    Increment { name: String, file: PathBuf, times: u32 },
}

/// One line from a child: `Ready` first, and then one answer per instruction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", rename_all = "snake_case")]
pub(crate) enum Answer {
    Ready,
    RemoteHold { held: bool, remaining: Duration, token: u64, at: Duration, new: bool },
    Released { called: Duration, was_held: bool },
    Done,
    Failed { error: String },
}
