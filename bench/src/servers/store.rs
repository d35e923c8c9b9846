//! Helpers for the servers that only polylock's own backend describes: Kubernetes, S3 and memcached.

use crate::{failure::Result, results, target::Target};

/// Asks the backend for the server's version.
pub(crate) async fn describe(target: &Target, durability: &str) -> Result<results::Server> {
    let backend = (target.driver()?.connect)(target.backend_url()?).await?;
    let info = backend.server_info().await;
    backend.close().await;
    Ok(results::Server {
        backend: target.kind(),
        url: target.shown(),
        version: info?.version.unwrap_or_else(|| "not told".into()),
        durability: durability.into(),
        topology: "not told".into(),
    })
}

/// Installs a default crypto provider for rustls. The plain Kubernetes and S3 clients panic without one.
#[cfg(any(feature = "kubernetes", feature = "s3"))]
pub(super) fn choose_cryptography() {
    // An error means that a provider is already installed.
    #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
    let _ = rustls::crypto::ring::default_provider().install_default();
}
