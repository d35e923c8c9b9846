//! The findings of `polylock check` that apply to all SQL servers.

use std::time::Duration;

use lock_core::backend::Finding;

/// The pauses between the probes with which `polylock check` finds locked rows. A row is reported only if every
/// probe finds it locked.
pub const CHECK_PAUSES: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(100), Duration::from_millis(400)];

/// How many of the most recently used rows `polylock check` reads, so that it stays fast on a table with millions.
pub const RECENT_ROWS: u32 = 10_000;

/// The number of connections that a process may need while it waits for a lock.
const CONNECTIONS_OF_A_PROCESS: i64 = 4;

/// Returns a warning if the last fencing token is too far ahead of the server's clock. The difference is given in
/// microseconds.
#[must_use]
pub fn clock_behind_tokens(microseconds: i64) -> Option<Finding> {
    let seconds = Duration::from_micros(u64::try_from(microseconds).ok()?).as_secs();
    let problem = format!(
        "the server's clock is {seconds} s behind the last fencing token, so tokens get smaller if the table is lost"
    );
    let remedy = "synchronise the server's clock if it is wrong. Stop all clients before you set it forward, because \
                  leases end early. If the clock is right, the tokens came from elsewhere: keep the table in your backups";
    (seconds > 0).then(|| Finding::risk(problem, remedy))
}

/// Returns a warning if a connection limit is nearly reached. A limit below one means unlimited.
#[must_use]
pub fn few_connections(setting: &str, limit: i64, used: i64) -> Option<Finding> {
    let problem = format!(
        "{used} of the {limit} connections that {setting} allows are in use, and a holder that cannot replace its \
         connection loses its lock"
    );
    let is_near = limit > 0 && limit - used < CONNECTIONS_OF_A_PROCESS.max(limit / 10);
    let remedy = format!(
        "close unused connections, or raise {setting}. Each connection costs memory on the server, and a new limit can \
         require a restart"
    );
    is_near.then(|| Finding::risk(problem, remedy))
}
