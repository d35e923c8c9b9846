//! The limit on open files. Each running command needs three descriptors, so `polylock cron` raises its own limit.
//!
//! Commands get the original limit back, because programs that use `select` break with a higher one.

use std::{env, process::Command, sync::OnceLock};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The environment variable that passes the original limit to the shim, the helper process that executes COMMAND.
const VARIABLE: &str = "POLYLOCK_SHIM_FILE_LIMIT";

/// The soft limit to ask for. It is enough for the largest crontab, and is the highest limit that every version of
/// macOS accepts.
const WANTED: u64 = 10_240;

static ORIGINAL: OnceLock<u64> = OnceLock::new();

/// Raises the soft limit of this process, as far as the hard limit allows.
pub(crate) fn raise_file_limit() {
    if let Some(original) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < WANTED) {
        ORIGINAL.get_or_init(|| original);
        set(WANTED);
    }
}

pub(super) fn pass_on(supervisor: &mut Command) {
    supervisor.envs(ORIGINAL.get().map(|limit| (VARIABLE, limit.to_string())));
}

/// Restores the limit in the shim, which is about to become `command`.
pub(super) fn restore(command: &mut Command) {
    if let Some(original) = env::var(VARIABLE).ok().and_then(|limit| limit.parse().ok()) {
        command.env_remove(VARIABLE);
        set(original);
    }
}

fn set(soft: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // Ignore errors, because running with the current limit is better than not running.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(soft.min(maximum.unwrap_or(soft))), maximum });
}
