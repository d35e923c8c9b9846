use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lock_core::backend::{Claim, Owner};

use crate::lease::Lease;

/// The format version, which is the first word of every value.
const FORMAT: &str = "2";
const EVICTED: &str = "evicted";

/// The value of a claim's key, for example `2 8c1f… 33 1766000000 web-2:4711`.
///
/// The value does not affect who holds the lock. As with `etcdctl lock`, only the age of the keys matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredClaim<'a> {
    pub(crate) owner: Owner,
    /// The length of the claim's lease in seconds.
    lease: u64,
    /// When the claim was made, in seconds since 1970, by the clock of its client.
    since: u64,
    pub(crate) label: &'a str,
    /// Whether the holder was told to release the lock.
    pub(crate) is_evicted: bool,
}

impl<'a> StoredClaim<'a> {
    /// Returns the value for a new claim.
    pub(crate) fn new(claim: &'a Claim, lease: Lease) -> Self {
        let since = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        Self {
            owner: claim.owner,
            lease: lease.length().as_secs(),
            since,
            label: &claim.label,
            is_evicted: false,
        }
    }

    /// Returns exclusive bounds that enclose exactly the values of this owner. A transaction needs them because it can
    /// compare a value with a string, but cannot test for a prefix.
    pub(crate) fn bounds(owner: Owner) -> [String; 2] {
        let owner = owner.to_hex();
        // `!` is the next character after the space.
        [" ", "!"].map(|end| [FORMAT, " ", &owner, end].concat())
    }

    /// Parses the format of `Display`. Returns `None` for anything else, such as the empty value of
    /// `etcdctl lock`.
    pub(crate) fn parse(value: &'a [u8]) -> Option<Self> {
        let mut words = str::from_utf8(value).ok()?.split(' ');
        if words.next() != Some(FORMAT) {
            return None;
        }
        let owner = Owner::from_hex(words.next()?)?;
        let (lease, since) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let label = words.next()?;
        let is_evicted = match words.next() {
            None => false,
            Some(EVICTED) => true,
            Some(_) => return None,
        };
        words.next().is_none().then_some(Self { owner, lease, since, label, is_evicted })
    }

    /// Returns the same value, marked as evicted.
    pub(crate) fn evicted(self) -> Self {
        Self { is_evicted: true, ..self }
    }

    pub(crate) fn lease_length(&self) -> Duration {
        Duration::from_secs(self.lease)
    }

    pub(crate) fn since(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_secs(self.since))
    }
}

impl fmt::Display for StoredClaim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT} {} {} {} {}", self.owner.to_hex(), self.lease, self.since, self.label)?;
        if self.is_evicted { write!(f, " {EVICTED}") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(owner: u8) -> StoredClaim<'static> {
        let owner = Owner::from_bytes([owner; 16]);
        StoredClaim { owner, lease: 33, since: 1_766_000_000, label: "a:1", is_evicted: false }
    }

    #[test]
    fn only_the_known_format_is_parsed() {
        let text = "2 07070707070707070707070707070707 33 1766000000 a:1";
        for (value, text) in
            [(value_of(7), text.to_owned()), (value_of(7).evicted(), format!("{text} evicted"))]
        {
            assert_eq!(value.to_string(), text);
            assert_eq!(StoredClaim::parse(text.as_bytes()), Some(value));
            assert_eq!(StoredClaim::parse(format!("{text} x").as_bytes()), None);
        }
        for other in ["", "2", "1 33 1766000000 a:1", &text.replacen('2', "3", 1), &text.replace(" a:1", "")]
        {
            assert_eq!(StoredClaim::parse(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn only_the_values_of_one_owner_are_within_its_bounds() {
        let [lower, upper] = StoredClaim::bounds(value_of(7).owner);
        let values =
            [value_of(6), value_of(7), value_of(7).evicted(), value_of(8)].map(|value| value.to_string());
        assert_eq!(values.map(|value| lower < value && value < upper), [false, true, true, false]);
    }
}
