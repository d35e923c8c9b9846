//! What the fixtures of MariaDB and MySQL look for after a round of a soak.

use std::io;

use lock_conformance::Server;

/// Returns the locks and queue entries that have not expired. The row of a free lock stays, with its last token.
pub(crate) fn find(server: &dyn Server) -> io::Result<Vec<String>> {
    let held = "SELECT 'held', name FROM locks.polylock WHERE deadline > UTC_TIMESTAMP(6)";
    let queued = "SELECT 'queued', name FROM locks.polylock_queue WHERE deadline > UTC_TIMESTAMP(6)";
    let left = server.command(&[held, "UNION ALL", queued])?;
    Ok(left.lines().map(str::to_owned).collect())
}
