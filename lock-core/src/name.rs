use std::{fmt, str::FromStr, sync::Arc};

use crate::{Error, Result, error::SharedText};

/// The name of a lock: 1 to 255 bytes of UTF-8 without control characters.
///
/// Names are compared byte by byte on every backend, without case folding, trimming or Unicode normalisation.
/// A backend escapes characters that its server does not allow.
///
/// ```
/// # use lock_core::Name;
/// assert!(Name::new("orders/42").is_ok());
/// assert!(Name::new("").is_err());
/// assert!("line\nbreak".parse::<Name>().is_err());
/// ```
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(Arc<str>);

impl Name {
    /// Maximum length of a name in bytes.
    pub const MAX_LEN: usize = 255;

    /// Validates a string and converts it into a name.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the text is empty, longer than 255 bytes,
    /// or has a control character (U+0000 to U+001F, U+007F to U+009F).
    pub fn new(name: impl AsRef<str>) -> Result<Self> {
        let name = name.as_ref();
        if name.is_empty() {
            return Err(Error::invalid_input("the name of a lock is empty"));
        }
        if name.len() > Self::MAX_LEN {
            let len = name.len();
            return Err(Error::invalid_input(format!(
                "the name of a lock has {len} bytes; at most 255 are allowed"
            )));
        }
        if let Some(c) = name.chars().find(|c| c.is_control()) {
            let code = u32::from(c);
            return Err(Error::invalid_input(format!(
                "the lock name {name:?} has the control character U+{code:04X}"
            )));
        }
        Ok(Self(name.into()))
    }

    /// Returns the name as a string slice.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        Self::new(name)
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl SharedText for Name {
    fn share(&self) -> Arc<str> {
        self.0.clone()
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_counts_and_nothing_is_folded() {
        let distinct = ["a", "A", "à", "a ", " a", "a/", "/a", "a\u{301}", "á"];
        for (i, left) in distinct.iter().enumerate() {
            for right in &distinct[i + 1..] {
                assert_ne!(Name::new(left).unwrap(), Name::new(right).unwrap());
            }
        }
    }

    #[test]
    fn the_limits_are_exact() {
        assert!(Name::new("x".repeat(255)).is_ok());
        assert!(Name::new("x".repeat(256)).is_err());
        for bad in ["", "\0", "\u{1f}", "\u{7f}", "\u{85}", "a\tb"] {
            assert!(Name::new(bad).is_err(), "{bad:?}");
        }
        for good in ["/", "//", ".", "..", "zookeeper", "file:///a", "\u{d7ff}", "\u{fff0}", "{a}b", "%2F"] {
            assert!(Name::new(good).is_ok(), "{good:?}");
        }
    }
}
