use std::fmt;

use lock_core::{Error, backend::Address};
use redis::RedisError;

/// `redis-cli --cluster fix` can assign a slot to a node before that node has all its keys, so a held lock looks free.
pub(crate) const FINISH_MIGRATION: &str = "if the migration was interrupted, move the remaining keys with MIGRATE, and \
    only then assign the slot with CLUSTER SETSLOT; `redis-cli --cluster fix` can give a lock two holders";

/// The answer of a cluster node that does not serve all keys of a request. The request has had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Redirection {
    /// Another node serves the slot of the keys.
    Moved(Address),
    /// The slot is moving, and the request must go to the node that is importing it.
    Ask(Address),
    /// The slot is moving, and neither node has all of the keys.
    TryAgain,
}

impl Redirection {
    /// Parses a server error. If the redirection omits the host, it refers to `own_host`.
    pub(crate) fn parse(own_host: &str, error: &RedisError) -> Option<Self> {
        let redirection = match error.code()? {
            "MOVED" => Self::Moved,
            "ASK" => Self::Ask,
            "TRYAGAIN" => return Some(Self::TryAgain),
            _ => return None,
        };
        // The detail has the form "SLOT HOST:PORT". Split at the last colon, because the host may be an IPv6 address
        // without brackets.
        let (host, port) = error.detail()?.split(' ').nth(1)?.rsplit_once(':')?;
        Some(redirection(node(own_host, host, port.parse().ok()?)))
    }

    /// Returns the redirection that caused this error.
    pub(crate) fn of(error: &Error) -> Option<&Self> {
        std::error::Error::source(error)?.downcast_ref()
    }
}

/// Returns the address of a node. If the node's host is unknown, uses `named_by`, the host that has reported the node.
pub(crate) fn node(named_by: &str, host: &str, port: u16) -> Address {
    Address::new(if matches!(host, "" | "?") { named_by } else { host }, port)
}

impl std::error::Error for Redirection {}

impl fmt::Display for Redirection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Moved(node) => write!(f, "{node} serves the hash slot of these keys"),
            Self::Ask(node) => write!(f, "the hash slot of these keys is moving to {node}"),
            Self::TryAgain => f.write_str("the hash slot of these keys is moving"),
        }
    }
}

#[cfg(test)]
mod tests {
    use redis::make_extension_error;

    use super::*;

    #[test]
    fn the_other_node_is_found_in_the_answer() {
        let parse = |code: &str, detail: &str| {
            let error = make_extension_error(code.into(), Some(detail.into()));
            Redirection::parse("h", &error)
        };
        let moved = |host: &str| Some(Redirection::Moved(Address::new(host, 7000)));
        assert_eq!(parse("MOVED", "3999 10.0.0.1:7000"), moved("10.0.0.1"));
        assert_eq!(parse("MOVED", "3999 fd00::1:7000"), moved("fd00::1"));
        assert_eq!(parse("MOVED", "3999 :7000"), moved("h"));
        assert_eq!(parse("ASK", "3999 n2:7000"), Some(Redirection::Ask(Address::new("n2", 7000))));
        assert_eq!(parse("TRYAGAIN", "Multiple keys"), Some(Redirection::TryAgain));
        assert_eq!(parse("READONLY", "text"), None);
    }
}
