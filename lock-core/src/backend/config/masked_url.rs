use std::fmt;

use percent_encoding::percent_decode_str;

use super::stray_password::is_secret;

const MASK: &str = "***";

/// A URL as it was written, with `***` for its secrets. Error messages use it to suggest a corrected URL.
///
/// ```
/// # use lock_core as polylock;
/// # fn main() -> lock_core::Result<()> {
/// let url = polylock::backend::Url::parse("postgres://app:s3cr3t@db/app?ttl=10s")?;
/// let advice = url.masked().with("sslmode", "disable");
/// assert_eq!(advice.to_string(), "postgres://app:***@db/app?ttl=10s&sslmode=disable");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskedUrl {
    scheme: String,
    rest: String,
    /// The keys and values of the options, still percent-encoded.
    options: Vec<(String, String)>,
}

impl MaskedUrl {
    pub(super) fn new(scheme: &str, rest: &str, query: &str) -> Self {
        let rest = match rest.rsplit_once('@') {
            None => rest.into(),
            Some((login, location)) => match login.split_once(':') {
                Some((user, _)) => format!("{user}:{MASK}@{location}"),
                // Redis and Valkey clients treat a login without a colon as a password.
                None if scheme.starts_with("redis") || scheme.starts_with("valkey") => {
                    format!("//{MASK}@{location}")
                }
                // In `user:password@host`, the user has been read as the scheme.
                None if !rest.starts_with('/') => format!("{MASK}@{location}"),
                None => rest.into(),
            },
        };
        let options = query.split('&').filter_map(|pair| pair.split_once('='));
        let options =
            options.map(|(key, value)| (key.into(), if is_secret(key) { MASK } else { value }.into()));
        Self { scheme: scheme.into(), rest, options: options.collect() }
    }

    pub(super) fn respelled(self, scheme: &str, rest: &str) -> Self {
        Self { options: self.options, ..Self::new(scheme, rest, "") }
    }

    /// Replaces the scheme.
    #[must_use]
    pub fn with_scheme(mut self, scheme: &str) -> Self {
        self.scheme = scheme.into();
        self
    }

    /// Adds or replaces an option. The value is neither masked nor percent-encoded.
    #[must_use]
    pub fn with(self, key: &str, value: &str) -> Self {
        let mut url = self.without(&[key]);
        url.options.push((key.into(), value.into()));
        url
    }

    /// Removes the options with the given keys.
    #[must_use]
    pub fn without(mut self, keys: &[&str]) -> Self {
        self.options.retain(|(key, _)| !keys.contains(&&*percent_decode_str(key).decode_utf8_lossy()));
        self
    }
}

impl fmt::Display for MaskedUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.scheme, self.rest)?;
        for (i, (key, value)) in self.options.iter().enumerate() {
            write!(f, "{}{key}={value}", if i == 0 { '?' } else { '&' })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::backend::Url;

    #[test]
    fn every_secret_is_masked() {
        for (url, masked) in [
            (
                "postgres://me@h/a?password=s3cr3t&sslpassword=s3cr3t",
                "postgres://me@h/a?password=***&sslpassword=***",
            ),
            ("mysql://me:s3@cr/3t@h/a?P%41SSWORD=s3cr3t", "mysql://me:***@h/a?P%41SSWORD=***"),
            ("rediss://s3cr3t@h?password_file=/f", "rediss://***@h?password_file=/f"),
            ("file:///var/locks", "file:///var/locks"),
        ] {
            assert_eq!(Url::parse(url).unwrap().masked().to_string(), masked);
        }
    }
}
