use super::{Scratch, driver_for, registry::is_registered};
use crate::{Error, ErrorKind, Result};

/// Chooses a temporary namespace on the server of a URL, without contacting the server.
///
/// Use it to test against a server that an application is using. Each backend's own `scratch` function says what the
/// namespace is, and which permissions it needs.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> polylock::Result<()> {
/// let scratch = polylock::backend::scratch("memory:")?;
/// let locks = polylock::connect(&scratch.url()).await?;
/// locks.lock("orders/42")?.acquire().await?.release().await?;
/// locks.close(std::time::Duration::from_secs(2)).await;
/// scratch.remove().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// - [`ErrorKind::InvalidInput`]: the URL is invalid.
/// - [`ErrorKind::Unsupported`]: the backend's Cargo feature is off, or the backend was [registered](super::register).
///   For a backend of your own, use [`Scratch::new`].
pub fn scratch(url: &str) -> Result<Scratch> {
    let driver = driver_for(url)?;
    let unsupported = || {
        let text = format!(
            "the backend {:?} is not built in, so its scratch namespaces need `Scratch::new`",
            driver.name
        );
        Err(Error::new(ErrorKind::Unsupported, text))
    };
    match driver.name {
        _ if is_registered(driver) => unsupported(),
        #[cfg(feature = "file")]
        "file" => super::file::scratch(url),
        #[cfg(feature = "memory")]
        "memory" => super::memory::scratch(url),
        #[cfg(feature = "redis")]
        "redis" => super::redis::scratch(url),
        #[cfg(feature = "etcd")]
        "etcd" => super::etcd::scratch(url),
        #[cfg(feature = "zookeeper")]
        "zookeeper" => super::zookeeper::scratch(url),
        #[cfg(feature = "mysql")]
        "mysql" => super::mysql::scratch(url),
        #[cfg(feature = "postgres")]
        "postgres" => super::postgres::scratch(url),
        #[cfg(feature = "memcached")]
        "memcached" => super::memcached::scratch(url),
        #[cfg(feature = "kubernetes")]
        "kubernetes" => super::kubernetes::scratch(url),
        #[cfg(feature = "s3")]
        "s3" => super::s3::scratch(url),
        _ => unsupported(),
    }
}
