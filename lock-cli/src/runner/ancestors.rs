//! Nested runs. If the COMMAND of one `polylock run` starts another, the outer run is an ancestor of the inner one.
//!
//! An ancestor holds its lock until the inner run ends, so the inner run must not wait for that lock.

use std::env;

use polylock::{Error, ErrorKind, FencingToken, Guard, Lock, recipes::AnyLock};

use crate::connect::server::Server;

/// The variable with one line per ancestor. Its tab-separated fields are the holder's label and token, the server, and
/// the lock's name.
const ANCESTORS: &str = "POLYLOCK_ANCESTORS";

/// Returns the variable that tells a `polylock run` inside COMMAND of this run and its ancestors.
pub(super) fn variable(server: &Server, guard: &Guard) -> (&'static str, String) {
    let earlier = env::var(ANCESTORS).map(|lines| lines + "\n").unwrap_or_default();
    let id = holder_id(guard.label(), guard.fencing_token());
    (ANCESTORS, format!("{earlier}{id}\t{}\t{}", server.address, guard.name()))
}

/// Returns `true` if an ancestor holds this lock, or a part of it.
pub(super) async fn hold(lock: &Lock, server: &Server) -> bool {
    let (lines, name) = (env::var(ANCESTORS).unwrap_or_default(), lock.name().as_str());
    let of_this_name =
        lines.lines().filter_map(|line| line.strip_suffix(name)?.strip_suffix('\t')?.split_once('\t'));
    let ancestors: Vec<_> = of_this_name.collect();
    if ancestors.is_empty() {
        return false;
    }
    // Two URLs can mean the same server, so compare addresses only if the server does not say who holds the lock.
    let Ok(status) = lock.status().await else {
        return ancestors.iter().any(|(_, address)| *address == server.address);
    };
    let mut holders =
        status.holders.iter().filter_map(|holder| Some(holder_id(&holder.label, holder.token?)));
    holders.any(|id| ancestors.iter().any(|(theirs, _)| *theirs == id))
}

/// Returns `true` if ancestors hold all of these locks.
pub(super) async fn hold_all(any: &AnyLock, server: &Server) -> bool {
    for lock in any.choices() {
        if !hold(lock, server).await {
            return false;
        }
    }
    true
}

/// Returns the error for a lock that is busy because an ancestor holds it.
pub(super) fn deadlock(lock: &Lock) -> Error {
    let text = format!(
        "this runs inside another `polylock run {}`, which holds the lock; a second one would wait for ever",
        lock.name()
    );
    Error::new(ErrorKind::Deadlock, text)
}

fn holder_id(label: &str, token: FencingToken) -> String {
    format!("{label} {token}")
}
