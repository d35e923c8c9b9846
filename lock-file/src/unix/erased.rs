//! Handles a state file that another program has emptied or overwritten, as `exec 9>job.lock` does.
//!
//! Such a file no longer says who holds the lock. However, any holder has a liveness file that is older than the damage.

use lock_core::backend::Finding;

use super::{
    directory::Directory,
    liveness::Processes,
    state::State,
    state_file::{Condition, RequestError, StateFile},
};
use crate::file_name;

/// How many directory entries [`finding`] examines, so that it is quick in a large directory.
const MAX_EXAMINED: usize = 1000;

/// Reads a locked state file before a grant. Fails if the file was erased and the lock may still be held.
pub(crate) fn read_for_grant(locked: &StateFile<'_>, processes: &Processes) -> Result<State, RequestError> {
    let emptied_at = match locked.condition()? {
        Condition::Intact(state) => return Ok(state),
        Condition::Emptied(at) => Some(at),
        Condition::Foreign => None,
    };
    let cause = match emptied_at {
        Some(at) if !processes.any_alive_since(at)? => {
            let file = locked.directory().path_of(locked.name());
            tracing::warn!(?file, "another program emptied the state file");
            return Ok(locked.read()?);
        }
        Some(_) => "was emptied by another program, as `exec 9>FILE` and Python's filelock do",
        None => "was not written by polylock, or another program has overwritten it",
    };
    let problem = format!(
        "{cause}, so polylock cannot tell whether the lock is held. Give that program a lock file outside this \
         directory, wait until the work under this lock has stopped, and then remove the file"
    );
    Err(locked.foreign(&problem).into())
}

/// Warns if another program appears to keep its lock files in this directory.
pub(crate) fn finding(directory: &Directory) -> Option<Finding> {
    let is_erased = |name: &str| {
        let Ok(Some(file)) = StateFile::open(directory, name) else { return false };
        // Check twice. The file is not locked, so a check that overlaps with the file's first write can find it empty
        // but modified.
        (0..2).all(|_| matches!(file.condition(), Ok(Condition::Emptied(_) | Condition::Foreign)))
    };
    let entries = directory.entries().ok()?.take(MAX_EXAMINED);
    let name = entries
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .find(|name| name.ends_with(file_name::SUFFIX) && is_erased(name))?;
    Some(Finding::risk(
        format!(
            "another program has emptied or written {:?}. If it deletes a state file, polylock cannot detect that: the \
             lock can get a second holder",
            directory.path_of(&name)
        ),
        "stop that program, and give it a lock file outside this directory",
    ))
}
