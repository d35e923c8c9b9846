use std::time::Duration;

use lock_core::backend::{Claim, Lease, Moment, lease_in};

/// Converts the length of a lease to microseconds, rounding up.
#[must_use]
pub fn lease_in_microseconds(lease: Duration) -> u64 {
    lease_in(lease, Duration::from_micros(1))
}

/// Returns the claim's lease starting at `since`, rounded up to microseconds as it is on the server.
#[must_use]
pub fn lease(claim: &Claim, since: Moment) -> Lease {
    Lease::new(since, Duration::from_micros(lease_in_microseconds(claim.lease)))
}
