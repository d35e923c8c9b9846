use std::time::{Duration, SystemTime};

use lock_core::{
    FencingToken,
    backend::{Owner, Shares},
    state::{ClaimStatus, LockStatus},
};

/// A holder or waiter, as the server reports it.
#[derive(Debug)]
pub struct ClaimRow {
    /// The claim's owner, or `None` if another program wrote the row.
    pub owner: Option<Owner>,
    /// The label of the claim.
    pub label: String,
    /// How many microseconds are left of the claim's lease.
    pub remaining: Option<i64>,
    /// The fencing token, or `None` if the claim is waiting.
    pub token: Option<u64>,
    /// For how many microseconds the claim has held the lock.
    pub held_for: Option<i64>,
    /// Whether the holder has been evicted.
    pub evicted: bool,
    /// How many shares the claim asks for, or `None` if it is exclusive.
    pub shares: Option<u64>,
}

/// Builds the status of a lock from its holders and waiters.
#[must_use]
pub fn lock_status(rows: Vec<ClaimRow>) -> LockStatus {
    let microseconds = |number: Option<i64>| u64::try_from(number?).ok().map(Duration::from_micros);
    let claims = rows.into_iter().map(|row| {
        let mut claim = ClaimStatus::new(row.label);
        (claim.owner, claim.token, claim.evicted) =
            (row.owner, row.token.map(FencingToken::new), row.evicted);
        claim.shares = row.shares.and_then(Shares::new).unwrap_or(Shares::ALL);
        claim.remaining = microseconds(row.remaining);
        claim.since = microseconds(row.held_for).and_then(|held_for| SystemTime::now().checked_sub(held_for));
        claim
    });
    let (holders, waiting): (Vec<_>, _) = claims.partition(|claim| claim.token.is_some());
    LockStatus::new(holders, waiting)
}
