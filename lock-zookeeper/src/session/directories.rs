use std::{
    collections::{HashSet, VecDeque},
    hash::BuildHasher,
};

/// How many directories are left to the servers. A program with fewer locks never deletes one.
const KEPT: usize = 100;

/// How many directories are deleted in one transaction.
const DELETED_TOGETHER: usize = 10;

/// How many directories are recognized when they are created again.
const REMEMBERED: usize = 100_000;

/// The directories that this client has created for its claims, and that are probably empty now.
///
/// The servers delete at most 10,000 empty containers a minute. So a client that uses each name once must delete them
/// itself. It deletes none twice, because a lock that is used again is faster if its directory exists.
#[derive(Debug, Default)]
pub(super) struct EmptyDirectories {
    /// The oldest is the first.
    kept: VecDeque<String>,
    /// The hashes of the paths that were added.
    seen: HashSet<u64>,
}

impl EmptyDirectories {
    /// Adds a directory. Returns older ones that should be deleted now.
    pub(super) fn add(&mut self, directory: &str) -> Option<Vec<String>> {
        if self.seen.len() >= REMEMBERED {
            self.seen.clear();
        }
        let hash = self.seen.hasher().hash_one(directory);
        if self.seen.insert(hash) {
            self.kept.push_back(directory.to_owned());
        }
        (self.kept.len() >= KEPT + DELETED_TOGETHER).then(|| self.kept.drain(..DELETED_TOGETHER).collect())
    }
}
