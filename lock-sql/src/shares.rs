//! Readers and the permits of semaphores: *shared claims*.
//!
//! The row of a lock has room for one holder. While shared claims hold the lock, that holder is a *stand-in* with the
//! latest of their deadlines, and each of them has a row in a table of its own. So the statements of exclusive claims,
//! also those of earlier releases, need not know that table.
//!
//! All claims wait in the same queue. An exclusive claim hands the whole lock to the first one, whatever that asks for.
//! So a shared claim that is notified always asks again. Each request of a shared claim puts the stand-in in the place of
//! such a holder, and admits all claims that fit.

use lock_core::{
    backend::{Claim, Owner, Shares},
    state::LockStatus,
};

use crate::{Class, Dialect, Failure};

/// Returns `true` if the claim is for a shared lock or a semaphore permit.
#[must_use]
pub fn is_shared(claim: &Claim) -> bool {
    claim.shares != Shares::ALL
}

/// Returns `true` if the lock may have readers or permits that this status does not list.
#[must_use]
pub fn may_be_shared(status: &LockStatus) -> bool {
    let stand_in = Some(Owner::from_bytes([0; 16]));
    !status.waiting.is_empty() || status.holders.iter().any(|holder| holder.owner == stand_in)
}

/// Turns the failure of a statement into `None` if the table of shared claims does not exist for this user.
///
/// # Errors
///
/// Any other failure.
pub fn if_shares_exist<T, D: Dialect>(answer: sqlx::Result<T>) -> Result<Option<T>, Failure<D>> {
    match answer.map_err(Failure::from) {
        Err(failure) if matches!(failure.class(), Class::MissingObject | Class::MissingRight) => Ok(None),
        answer => answer.map(Some),
    }
}
