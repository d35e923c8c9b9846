use std::sync::Arc;

use lock_core::backend::{Claim, Owner, Shares};

use crate::keys::Root;

/// The path of a claim's node in the queue of its lock, without the number that the server appends.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    /// The path without the sequence number, which is unique to the claim.
    pub(crate) path: Arc<str>,
    /// The index of the last slash in `path`.
    directory_end: usize,
}

impl QueueEntry {
    pub(crate) fn new(root: &Root, claim: &Claim) -> Self {
        let directory = root.directory(&claim.name);
        // Curator names its protected nodes in this way, so its locks and ours exclude each other.
        let path = [&directory, "/_c_", &*claim.id(), "-lock-"].concat().into();
        Self { path, directory_end: directory.len() }
    }

    /// Returns the path of the parent node, whose children form the queue.
    pub(crate) fn directory(&self) -> &str {
        &self.path[..self.directory_end]
    }

    /// Returns the node's name without the sequence number.
    pub(crate) fn prefix(&self) -> &str {
        &self.path[self.directory_end + 1..]
    }

    /// Returns the size of the node's path in a transaction, including a four-byte length and the sequence number.
    pub(crate) fn size(&self) -> usize {
        4 + self.path.len() + 11
    }

    /// Returns the path of another node in the same queue.
    pub(crate) fn sibling(&self, name: &str) -> String {
        [self.directory(), "/", name].concat()
    }
}

/// Parses the owner and the shares from a node's name. Returns `None` if polylock did not create the node.
pub(crate) fn claim(node: &str) -> Option<(Owner, Shares)> {
    let (id, _) = node.strip_prefix("_c_")?.split_once("-lock-")?;
    Claim::parse_id(id)
}

/// Strips the sequence number from a node's path, which gives its [`QueueEntry::path`]. Returns `None` if the node is
/// not a claim.
pub(crate) fn path_of(node_path: &str) -> Option<&str> {
    let (_, number) = node_path.rsplit_once('/')?.1.split_once("-lock-")?;
    node_path.strip_suffix(number)
}

/// Returns the shares that a node requests. The nodes of other programs count as exclusive.
pub(crate) fn shares(node: &str) -> Shares {
    claim(node).map_or(Shares::ALL, |(_, shares)| shares)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_core::Name;

    use super::*;

    #[test]
    fn the_path_has_the_name_and_the_owner() {
        let id = Owner::from_hex("00010203343536373839616263646566").unwrap();
        let claim = Claim::new(Name::new("orders:42").unwrap(), id, Duration::ZERO);
        let entry = QueueEntry::new(&Root::new("/l").unwrap(), &claim);
        assert_eq!(&*entry.path, "/l/orders:42/_c_00010203343536373839616263646566-lock-");
        assert_eq!(entry.sibling("x"), "/l/orders:42/x");
        assert_eq!(super::claim(&format!("{}0000000007", entry.prefix())), Some((id, Shares::ALL)));
        let part = QueueEntry::new(&Root::new("/l").unwrap(), &claim.sharing(Shares::ONE));
        assert_eq!(&*part.path, "/l/orders:42/_c_00010203343536373839616263646566.1-lock-");
        assert_eq!(super::claim(&format!("{}0000000007", part.prefix())), Some((id, Shares::ONE)));
        for other in ["_c_0e7a1f0c-5b0e-4d0f-8e53-2f0f6d1a7c11-lock-0000000007", "a7f__lock__0000000010"] {
            assert_eq!((super::claim(other), shares(other)), (None, Shares::ALL), "{other}");
        }
    }
}
