//! Decodes the rows that the transactions of exclusive claims return.
//!
//! Each row ends with three more columns about the queue, which `Committed::queue` reads.

use sqlx::{Row, mysql::MySqlRow};

/// The result of `acquire_contended.sql`.
pub(crate) struct AcquireAnswer {
    /// The fencing token, if the claim holds the lock.
    pub(crate) token: Option<u64>,
    /// How many microseconds are left of another holder's lease.
    pub(crate) free_in: Option<i64>,
    pub(crate) lock_row: LockRow,
}

/// Whether an acquire has found the row of its lock.
#[derive(PartialEq, Eq)]
pub(crate) enum LockRow {
    /// The lock has no row, so the transaction has changed nothing.
    Missing,
    Existed,
    /// This request has inserted the row.
    Created,
}

impl AcquireAnswer {
    pub(crate) fn read(row: &MySqlRow) -> sqlx::Result<Self> {
        let is_granted = flag(row, 0)?;
        Ok(Self {
            token: is_granted.then(|| row.try_get_unchecked(1)).transpose()?,
            free_in: row.try_get_unchecked(2)?,
            lock_row: match row.try_get_unchecked::<i64, _>(3)? {
                0 => LockRow::Missing,
                2.. => LockRow::Created,
                _ => LockRow::Existed,
            },
        })
    }
}

/// The result of `release_contended.sql`.
pub(crate) struct ReleaseAnswer {
    /// Whether the claim held the lock or was in its queue.
    pub(crate) was_removed: bool,
    /// Whether the claim has left the queue of a shared lock, so that the claims behind it may now join the holders.
    pub(crate) may_admit_readers: bool,
}

impl ReleaseAnswer {
    pub(crate) fn read(row: &MySqlRow) -> sqlx::Result<Self> {
        Ok(Self { was_removed: flag(row, 0)?, may_admit_readers: flag(row, 1)? })
    }
}

fn flag(row: &MySqlRow, column: usize) -> sqlx::Result<bool> {
    Ok(row.try_get_unchecked::<i64, _>(column)? != 0)
}
