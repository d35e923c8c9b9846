use std::time::Duration;

use lock_core::{Error, Result, backend::Url};

use crate::RedisOptions;

/// The servers of a [`RedisQuorum`](crate::RedisQuorum), and how to connect to them.
///
/// ```
/// # use lock_redis::{QuorumOptions, RedisOptions};
/// # fn main() -> lock_core::Result<()> {
/// let servers = ["redis-1", "redis-2", "redis-3"].map(|host| RedisOptions::new(host).tls());
/// let options = QuorumOptions::new(servers)?;
/// # Ok(()) }
/// ```
///
/// The equivalent URL is `rediss-quorum://redis-1,redis-2,redis-3`.
#[derive(Clone, Debug)]
pub struct QuorumOptions {
    pub(crate) servers: Vec<RedisOptions>,
    pub(crate) max_lease: Duration,
}

impl QuorumOptions {
    /// The options that can be set in a URL, besides those of [one server](RedisOptions::URL_KEYS).
    pub const URL_KEYS: &'static [&'static str] = &["max_lease"];

    /// Creates options for an odd number of servers, at least three. They must not replicate each other, and must
    /// run on different machines.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the number of servers is even or less
    /// than three, or if a server has the option `replicas` or `keep_unused`.
    pub fn new(servers: impl IntoIterator<Item = RedisOptions>) -> Result<Self> {
        let mut servers: Vec<_> = servers.into_iter().collect();
        for server in &mut servers {
            server.in_quorum = true;
        }
        let number = servers.len();
        if number < 3 || number % 2 == 0 {
            let text = format!("a Redis quorum needs an odd number of servers, at least 3, not {number}");
            return Err(Error::invalid_input(text));
        }
        if servers.iter().any(|server| server.replicas > 0) {
            return Err(Error::invalid_input("a Redis quorum does not support `replicas`"));
        }
        if servers.iter().any(|server| server.keep_unused.is_some()) {
            return Err(Error::invalid_input(
                "a Redis quorum does not support `keep_unused`, because its tokens come from the clients' clocks",
            ));
        }
        Ok(Self { servers, max_lease: Duration::from_secs(60) })
    }

    /// Parses `redis-quorum://[user[:password]@]host[:port],host[:port],…[/database][?key=value&…]`.
    ///
    /// For TLS, write `rediss-quorum://`. The login and options are the same as for
    /// [one server](RedisOptions::from_url), and apply to all servers.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the URL is not valid. The error never
    /// contains the password.
    pub fn from_url(mut url: Url) -> Result<Self> {
        let max_lease = url.take_duration("max_lease")?;
        let authority = url.authority_after_last_at()?;
        let servers = authority.servers.split(',').map(|server| {
            let mut authority = authority.clone();
            authority.servers = server.trim().into();
            RedisOptions::from_authority(url.clone(), authority)
        });
        let options = Self::new(servers.collect::<Result<Vec<_>>>()?)?;
        Ok(match max_lease {
            Some(lease) => options.max_lease(lease),
            None => options,
        })
    }

    /// Sets the longest lease that any client of these servers uses (`ttl` plus `grace`). Default: 1 minute. URL:
    /// `max_lease`.
    ///
    /// For this time after a restart, a server that does not keep its data grants no locks, because it may have
    /// forgotten some. All clients must have the same value. A longer `ttl` is refused.
    #[must_use]
    pub fn max_lease(mut self, lease: Duration) -> Self {
        self.max_lease = lease;
        self
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::TlsMode;

    use super::*;

    fn parse(url: &str) -> Result<QuorumOptions> {
        QuorumOptions::from_url(Url::parse(url)?)
    }

    #[test]
    fn all_servers_of_a_url_have_the_same_options() {
        let options = parse("rediss-quorum://me:s3cr3t@a,b:7000,[::1]/3?prefix=app:&max_lease=10s").unwrap();
        let servers: Vec<_> = options.servers.iter().map(|server| server.servers.to_string()).collect();
        assert_eq!(servers, ["a:6379", "b:7000", "[::1]:6379"]);
        for server in &options.servers {
            assert_eq!(
                (server.login.tls_mode(), server.login.user.as_deref(), server.database),
                (TlsMode::Verify, Some("me"), 3)
            );
        }
        assert_eq!(options.max_lease, Duration::from_secs(10));
        assert!(!format!("{options:?}").contains("s3cr3t"));
    }

    #[test]
    fn an_invalid_quorum_url_is_refused_without_repeating_secrets() {
        for bad in [
            "redis-quorum://",
            "redis-quorum://s3cr3t",
            "redis-quorum://a,b",
            "redis-quorum://a,b,c,d",
            "redis-quorum://a,b,:s3cr3t",
            "redis-quorum://a,b,c?replicas=1",
            "redis-quorum://a,b,c?max_lease=s3cr3t",
            "redis-quorum://a,b,c?sentinel_user=s3cr3t",
        ] {
            let error = parse(bad).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{bad}: {error:?}");
        }
    }
}
