//! Raises fencing tokens, with a grant that nobody holds.

use lock_core::{
    FencingToken, Name,
    backend::{Owner, check_token_floor},
};

use super::{
    caller::Caller,
    cleanup, erased,
    state::{Grant, Lease},
    state_file::{RequestError, StateFile},
    store::Store,
};
use crate::file_name;

impl Store {
    /// Makes the later tokens of a free lock larger than `floor`.
    pub(crate) fn raise_token(
        &self,
        name: &Name,
        floor: FencingToken,
        caller: &Caller,
    ) -> Result<(), RequestError> {
        check_token_floor(floor)?;
        let file = file_name::of(name);
        let locked = loop {
            let opened = StateFile::open_or_create(&self.directory, &file)?;
            if opened.try_lock()? {
                break opened;
            }
        };
        let snapshot = self.examine(&locked, erased::read_for_grant(&locked, &self.liveness.processes)?)?;
        let next = snapshot.state.next_token(cleanup::floor(&self.directory)?);
        let is_free = snapshot.claims.holders.is_empty();
        let Some(next) = next.filter(|next| is_free && *next <= floor.value()) else { return Ok(()) };
        let grant = Grant {
            name: name.as_str().into(),
            // Skip an even number of tokens, so that this grant does not overwrite the page of the last grant.
            token: next + (floor.value() - next).next_multiple_of(2),
            owner: Owner::from_bytes([0; 16]).to_hex(),
            label: String::new(),
            granted_at: None,
            boot: self.boot.clone(),
            shared: false,
        };
        caller.check_is_waiting()?;
        self.write_only_grant(&grant, &locked, &snapshot.state)?;
        Ok(locked.write_lease(&Lease::released(grant.token))?)
    }

    /// Makes the tokens of new names larger than `floor`. Returns `false` if the directory is locked, so the caller
    /// should retry.
    pub(crate) fn try_raise_floor(&self, floor: FencingToken) -> Result<bool, RequestError> {
        Ok(cleanup::try_raise_floor(&self.directory, floor.value())?)
    }
}
