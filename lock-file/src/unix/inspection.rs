//! Who holds a lock and who is in its queue, which locks are in use, and eviction.

use lock_core::{Name, Result, backend::Owner, state::LockStatus};

use super::{
    caller::Caller,
    claims::Claims,
    snapshot::Snapshot,
    state::{Entry, State},
    state_file::{RequestError, StateFile},
    store::Store,
};
use crate::file_name;

impl Store {
    pub(crate) fn status(&self, name: &Name) -> Result<LockStatus, RequestError> {
        let Claims { holders, mut waiting } = self.claims(name)?;
        waiting.retain(|waiter| !self.liveness.processes.is_dead(&waiter.lease.process));
        let waiting = waiting.into_iter().map(Entry::into_status).collect();
        Ok(LockStatus::new(holders.into_iter().map(Entry::into_status), waiting))
    }

    /// Lists the names of all state files.
    pub(crate) fn state_files(&self) -> Result<Vec<String>, RequestError> {
        let names = self.directory.file_names()?.into_iter().filter_map(|name| name.into_string().ok());
        Ok(names.filter(|name| name.ends_with(file_name::SUFFIX)).collect())
    }

    /// Returns the name of the state file's lock, if that lock has a holder or a queued waiter.
    pub(crate) fn used_lock(&self, file: &str) -> Result<Option<Name>, RequestError> {
        let Some(Snapshot { state, claims, .. }) = self.inspect(file)? else { return Ok(None) };
        let is_used = !claims.holders.is_empty() || !claims.waiting.is_empty();
        Ok(state.name().filter(|_| is_used).map(Name::new).transpose()?)
    }

    /// Marks the holder's lease as evicted. The holder sees the mark at its next renewal.
    pub(crate) fn evict(&self, name: &Name, owner: Owner, caller: &Caller) -> Result<bool, RequestError> {
        let file = file_name::of(name);
        let Some((locked, state)) = self.lock_existing(&file)? else { return Ok(false) };
        let mut snapshot = self.examine(&locked, state)?;
        let Some(holder) = snapshot.claims.holder(owner) else { return Ok(false) };
        holder.lease.evicted = true;
        caller.check_is_waiting()?;
        snapshot.write(&locked)?;
        Ok(true)
    }

    /// Reads the claims of a lock without changing any file.
    pub(crate) fn claims(&self, name: &Name) -> Result<Claims, RequestError> {
        Ok(self.inspect(&file_name::of(name))?.map(|snapshot| snapshot.claims).unwrap_or_default())
    }

    /// Reads a snapshot of a lock without changing any file. Returns `None` if the state file does not exist.
    fn inspect(&self, file: &str) -> Result<Option<Snapshot>, RequestError> {
        let Some(opened) = StateFile::open(&self.directory, file)? else { return Ok(None) };
        // First read without locking the file, so that writers are not delayed. If that fails, the read may have
        // overlapped with a write, so read again under the lock.
        if let Ok(snapshot) = opened.read().and_then(|state| self.examine(&opened, state))
            && !snapshot.has_unknown_holders()
        {
            return Ok(Some(snapshot));
        }
        let Some((locked, state)) = self.lock_existing(file)? else { return Ok(None) };
        Ok(Some(self.examine(&locked, state)?))
    }

    pub(crate) fn examine(&self, opened: &StateFile<'_>, state: State) -> Result<Snapshot> {
        if let Some(name) = state.name().map(Name::new).transpose()?
            && file_name::of(&name) != opened.name()
        {
            return Err(opened.foreign(&format!("belongs to the lock {name:?}")));
        }
        Snapshot::new(opened, state, &self.boot, &self.liveness.processes, None)
    }
}
