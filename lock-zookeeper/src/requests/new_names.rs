use std::{collections::HashSet, hash::BuildHasher};

/// How many directories are remembered as used.
const REMEMBERED: usize = 100_000;

/// Guesses whether a lock's directory has to be created, which avoids a failed request for each new name.
///
/// For a name that this client has not used before, the guess is whatever was true of the previous new name. The
/// directory of a familiar name is assumed to exist, so a program can mix both kinds of names. A wrong guess only costs
/// time.
#[derive(Debug, Default)]
pub(crate) struct NewNames {
    /// The hashes of the directories that were used.
    used: HashSet<u64>,
    last_was_missing: bool,
}

impl NewNames {
    pub(crate) fn is_probably_missing(&self, directory: &str) -> bool {
        self.last_was_missing && !self.used.contains(&self.used.hasher().hash_one(directory))
    }

    /// Records that a claim was created in this directory.
    pub(crate) fn record(&mut self, directory: &str, was_missing: bool) {
        if self.used.len() >= REMEMBERED {
            self.used.clear();
        }
        if self.used.insert(self.used.hasher().hash_one(directory)) {
            self.last_was_missing = was_missing;
        }
    }
}
