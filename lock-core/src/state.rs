//! Types that describe a lock's holders, waiters and records.

pub use crate::backend::contract::state::{ClaimStatus, LockStatus, Record, RecordVersion};
