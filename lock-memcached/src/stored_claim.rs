use std::fmt;

use lock_core::{FencingToken, backend::Owner};

/// The value of a lock: `polylock 1 OWNER TOKEN LABEL`. The 1 is the version of this format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredClaim {
    pub(crate) owner: Owner,
    pub(crate) token: StoredToken,
    pub(crate) label: String,
}

/// The fencing token in the value of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredToken {
    /// `?`: the lock is not granted yet.
    Pending,
    /// `-`: the token is derived from the item's CAS value, which the client learns only after storing the item.
    Cas,
    /// The token as a number. The first renewal stores it, because renewing changes the CAS value.
    Number(FencingToken),
}

impl StoredClaim {
    /// Parses a lock's value. Returns `None` for foreign data or an unknown format version.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let (owner, rest) = value.strip_prefix("polylock 1 ")?.split_once(' ')?;
        let (token, label) = rest.split_once(' ')?;
        let token = match token {
            "?" => StoredToken::Pending,
            "-" => StoredToken::Cas,
            digits => StoredToken::Number(FencingToken::new(digits.parse().ok()?)),
        };
        Some(Self { owner: Owner::from_hex(owner)?, token, label: label.into() })
    }
}

impl fmt::Display for StoredClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, token, label } = self;
        write!(f, "polylock 1 {} {token} {label}", owner.to_hex())
    }
}

impl fmt::Display for StoredToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pending => f.write_str("?"),
            Self::Cas => f.write_str("-"),
            Self::Number(token) => write!(f, "{}", token.value()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_read_as_it_was_written() {
        let owner = Owner::random().unwrap();
        for token in [StoredToken::Pending, StoredToken::Cas, StoredToken::Number(FencingToken::new(7))] {
            let claim = StoredClaim { owner, token, label: "web-1:42".into() };
            assert_eq!(StoredClaim::parse(&claim.to_string()), Some(claim));
        }
    }

    #[test]
    fn what_others_have_written_is_not_a_claim() {
        let newer = format!("polylock 2 {} - a", Owner::random().unwrap().to_hex());
        for other in ["", "1", "polylock 1 x - a", &newer] {
            assert_eq!(StoredClaim::parse(other), None, "{other}");
        }
    }
}
