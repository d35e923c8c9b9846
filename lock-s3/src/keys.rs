use lock_core::{Error, Name, Result};
use object_store::path::Path;
use sha2::{Digest, Sha256};

/// How many characters of a name its key shows.
const SHOWN: usize = 64;

/// The longest prefix in bytes. A key may have 1024, and MinIO allows 255 between two slashes.
const MAX_PREFIX: usize = 255;

/// The keys of polylock's objects, which all are directly below one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) prefix: Path,
}

impl Keys {
    /// A slash at either end makes no difference. An empty prefix is the default one.
    pub(crate) fn new(prefix: &str) -> Result<Self> {
        match Path::parse(prefix) {
            Ok(path) if path.as_ref().is_empty() => Ok(Self::default()),
            Ok(path) if path.as_ref().len() <= MAX_PREFIX => Ok(Self { prefix: path }),
            _ => Err(Error::invalid_input(format!(
                "an S3 prefix must have at most {MAX_PREFIX} bytes, no control characters, and no part that is empty, `.` or `..`"
            ))),
        }
    }

    /// The beginning of the name for people, and its hash, which tells all names apart.
    pub(crate) fn lock(&self, name: &Name) -> Path {
        self.object(&format!("{}.{:x}", Self::shown(name.as_str()), Sha256::digest(name.as_str())))
    }

    /// Returns `true` if `key` may be that of a lock whose name begins with `start`.
    pub(crate) fn may_be_lock(key: &Path, start: &str) -> bool {
        let Some((name, hash)) = key.filename().and_then(|file| file.split_once('.')) else { return false };
        name.starts_with(&Self::shown(start))
            && hash.len() == 64
            && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// The object that shows that the object of a lock must exist. Its key begins with that of the lock.
    pub(crate) fn marker(lock: &Path) -> Path {
        Path::parse(format!("{lock}.used")).expect("the key of a lock is valid, and so is a longer one")
    }

    /// The object on which conditional writes are tried.
    pub(crate) fn probe(&self) -> Path {
        self.object("polylock-probe")
    }

    /// The object that is written to learn the server's time.
    pub(crate) fn clock(&self) -> Path {
        self.object("polylock-clock")
    }

    /// How the keys of locks begin whose names begin with `name`.
    pub(crate) fn shown(name: &str) -> String {
        name.chars()
            .take(SHOWN)
            .map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' })
            .collect()
    }

    fn object(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }
}

impl Default for Keys {
    fn default() -> Self {
        Self { prefix: "polylock".into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Path {
        Keys::default().lock(&Name::new(name).unwrap())
    }

    /// Clients of all releases must agree on it.
    #[test]
    fn the_key_of_a_lock_stays_as_it_is() {
        assert_eq!(
            key("orders/42").as_ref(),
            "polylock/orders_42.c4dd165f06c35f87f80d9c755d8703efce751ab5c5f0efc6a819993f57629ced"
        );
    }

    #[test]
    fn a_list_reads_only_objects_that_may_be_such_locks() {
        let long = "é".repeat(SHOWN + 1);
        assert!(Keys::may_be_lock(&key("orders/42"), "orders/") && Keys::may_be_lock(&key(&long), &long));
        assert!(!Keys::may_be_lock(&key("orders/42"), "users/"));
        assert!(!Keys::may_be_lock(&Keys::marker(&key("orders/42")), ""));
        assert!(
            !Keys::may_be_lock(&Keys::default().probe(), "") && !Keys::may_be_lock(&"a/b.txt".into(), "")
        );
    }
}
