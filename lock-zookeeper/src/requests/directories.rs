use std::{
    collections::{HashSet, VecDeque},
    hash::BuildHasher,
};

/// How many recent directories are left for the servers to clean up. A program with fewer lock names never deletes a
/// directory itself.
const KEPT: usize = 100;

/// How many directories are deleted in one transaction.
const DELETED_TOGETHER: usize = 10;

/// How many directories are remembered, so that they are not deleted twice.
const REMEMBERED: usize = 100_000;

/// The directories that this client has created for its claims, and that are probably empty now.
///
/// The servers delete at most 10,000 empty containers a minute, so a client that uses each name only once must delete
/// its own directories. The client does not delete the same directory twice, because a lock that is reused is faster if
/// its directory exists.
#[derive(Debug, Default)]
pub(super) struct EmptyDirectories {
    /// The paths of the directories, oldest first.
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
