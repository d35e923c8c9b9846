//! Support for *shared claims*, which are the readers of a lock and the permits of a semaphore.
//!
//! The row of a lock can store only one holder. While shared claims hold the lock, the row names a *stand-in* holder,
//! whose owner is all zeros and whose deadline is the latest of their deadlines. The claims themselves are rows in a
//! separate table. The statements for exclusive claims, including those of earlier releases, can ignore that table.
//!
//! Shared and exclusive claims wait in the same queue. An exclusive holder hands the whole lock to the first waiter,
//! even if that waiter asked for only a share. A shared claim therefore always repeats its acquire after a
//! notification. That request replaces the claim with the stand-in, and admits the following waiters for as long as
//! shares are free.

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

/// Converts a failure to `None` if the table of shared claims does not exist, or the user may not access it.
///
/// # Errors
///
/// Returns any other failure unchanged.
pub fn if_shares_exist<T, D: Dialect>(answer: sqlx::Result<T>) -> Result<Option<T>, Failure<D>> {
    match answer.map_err(Failure::from) {
        Err(failure) if matches!(failure.class(), Class::MissingObject | Class::MissingRight) => Ok(None),
        answer => answer.map(Some),
    }
}
