use std::fmt;

/// The address of a server. Displayed as `host:port` or `[IPv6]:port`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Address {
    /// A host name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Creates an address from a host and port.
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Parses `host`, `host:port`, `[IPv6]` or `[IPv6]:port`. Returns `None` for anything else.
    ///
    /// ```
    /// # use lock_core as polylock;
    /// use polylock::backend::Address;
    ///
    /// assert_eq!(Address::parse("[::1]:7000", 6379), Some(Address::new("::1", 7000)));
    /// assert_eq!(Address::parse("db1", 6379), Some(Address::new("db1", 6379)));
    /// assert_eq!(Address::parse("db1:seven", 6379), None);
    /// ```
    #[must_use]
    pub fn parse(text: &str, default_port: u16) -> Option<Self> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']')?;
                (host, if port.is_empty() { None } else { Some(port.strip_prefix(':')?) })
            }
            None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
        };
        let port = port.map_or(Ok(default_port), str::parse).ok()?;
        let legal =
            |c: char| !c.is_control() && !c.is_whitespace() && !matches!(c, '[' | ']' | '/' | '@' | ',');
        (!host.is_empty() && host.chars().all(legal)).then(|| Self::new(host, port))
    }

    /// Parses a comma-separated list of addresses. Returns `None` if any address is invalid.
    #[must_use]
    pub fn parse_list(text: &str, default_port: u16) -> Option<Vec<Self>> {
        text.split(',').map(|address| Self::parse(address.trim(), default_port)).collect()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shown_as_it_is_written() {
        for (text, shown) in [("h", "h:9"), ("h:1", "h:1"), ("[::1]", "[::1]:9"), ("[::1]:1", "[::1]:1")] {
            assert_eq!(Address::parse(text, 9).unwrap().to_string(), shown);
        }
        for bad in
            ["", ":1", "[]", "[::1", "[::1]x", "h:", "h:port", "h:70000", "h h", "::1", "h,i", "a/b", "[[x]]"]
        {
            assert_eq!(Address::parse(bad, 9), None, "{bad}");
        }
    }
}
