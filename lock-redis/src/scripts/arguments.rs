//! Formats the fields of a claim as arguments for the Lua scripts.

use std::time::Duration;

use lock_core::backend::{Claim, Shares, lease_in};

/// Converts a lease to milliseconds, rounding up. Returns at least 1, because an expiry of 0 would delete the key.
pub(crate) fn milliseconds(lease: Duration) -> u64 {
    lease_in(lease, Duration::from_millis(1))
}

/// Returns the suffix of a lock's value or queue entry: `:label` for an exclusive claim, and otherwise `:label shares`.
pub(crate) fn label_tag(claim: &Claim) -> String {
    match claim.shares {
        Shares::ALL => [":", &claim.label].concat(),
        shares => format!(":{} {}", claim.label, shares.count()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_rounded_up_to_milliseconds_and_never_zero() {
        for (lease, expected) in [
            (Duration::ZERO, 1),
            (Duration::from_nanos(1), 1),
            (Duration::from_micros(123_450), 124),
            (Duration::from_secs(30), 30_000),
            (Duration::MAX, 3_153_600_000_000),
        ] {
            assert_eq!(milliseconds(lease), expected, "{lease:?}");
        }
    }
}
