//! `polylock forget`: removes a job from the list of jobs.

use lock_core::__private::release_or_warn;

use super::manage::{between_runs, no, say};
use crate::{args, connect::connection::with_locks, output::exit::Failure};

pub(crate) fn forget(what: &args::Forget) -> Result<u8, Failure> {
    let was_listed = with_locks(what.server.source(), async |locks| {
        let lock = locks.lock(&what.name)?;
        let guard = between_runs(&lock, what.wait).await?;
        let was_listed = lock.forget(&guard).await;
        release_or_warn(guard).await;
        Ok(was_listed?)
    })?;
    if was_listed {
        return say(&what.name, "removed from the list of jobs");
    }
    Ok(no(&what.name, "is not in the list of jobs"))
}
