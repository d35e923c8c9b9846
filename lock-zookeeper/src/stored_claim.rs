use std::fmt;

/// The format version, which is the first word of a node's data.
const FORMAT: &str = "1";
const EVICTED: &str = "evicted";

/// The data of a claim's node, for example `1 web-2:4711`.
///
/// The data does not affect who holds the lock. As with Curator, only the names of the nodes matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredClaim<'a> {
    pub(crate) label: &'a str,
    /// Whether the holder was told to release the lock.
    pub(crate) is_evicted: bool,
}

impl<'a> StoredClaim<'a> {
    pub(crate) fn new(label: &'a str) -> Self {
        Self { label, is_evicted: false }
    }

    /// Parses the format of `Display`. Returns `None` for anything else.
    pub(crate) fn parse(data: &'a [u8]) -> Option<Self> {
        let words: Vec<_> = str::from_utf8(data).ok()?.split(' ').collect();
        match *words {
            [FORMAT, label] => Some(Self::new(label)),
            [FORMAT, label, EVICTED] => Some(Self { label, is_evicted: true }),
            _ => None,
        }
    }
}

impl fmt::Display for StoredClaim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT} {}", self.label)?;
        if self.is_evicted { write!(f, " {EVICTED}") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_known_format_is_parsed() {
        for (text, is_evicted) in [("1 a:1", false), ("1 a:1 evicted", true)] {
            let data = StoredClaim { label: "a:1", is_evicted };
            assert_eq!((data.to_string().as_str(), StoredClaim::parse(text.as_bytes())), (text, Some(data)));
        }
        for other in ["", "1", "a:1", "2 a:1", "1 a:1 x", "1 a:1 evicted x"] {
            assert_eq!(StoredClaim::parse(other.as_bytes()), None, "{other}");
        }
    }
}
