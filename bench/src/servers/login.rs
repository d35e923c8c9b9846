//! Reads the credentials and TLS settings from a URL, in the same way as the backends.

use std::time::Duration;

use polylock::backend::{Login, TlsMode};

use crate::{failure::Result, target::Target};

/// Returns the login for Redis, etcd or ZooKeeper.
pub(crate) fn of(target: &Target) -> Result<Login> {
    let mut url = target.backend_url()?;
    #[cfg(feature = "redis")]
    if target.backend() == "redis" {
        if target.kind() == "redis-quorum" {
            // All servers of a quorum share one login, so parse the URL with only the first server.
            let (scheme, servers) = (url.scheme().to_owned(), target.authority()?.servers);
            let (front, back) = url.rest().rsplit_once(&servers).unwrap_or_default();
            let rest = [front, servers.split(',').next().unwrap_or_default(), back].concat();
            url = url.respelled(&scheme, &rest);
            url.take_option("max_lease");
        }
        return Ok(polylock::backend::redis::RedisOptions::from_url(url)?.login().clone());
    }
    // Also search the rest of the URL for `https://`, because each etcd endpoint may have its own scheme.
    let is_secure = matches!(url.scheme(), "etcds" | "https" | "zookeepers")
        || url.rest().to_lowercase().contains("https://");
    let mut login = Login::new(Duration::ZERO).read(&mut url, &target.authority()?, &[])?;
    login.tls.mode = login.tls.mode.or_else(|| is_secure.then_some(TlsMode::Verify));
    Ok(login)
}
