use std::{sync::Arc, time::Duration};

use lock_core::{Result, backend::current_runtime};
use lock_document::DocumentBackend;

use crate::{
    S3Options,
    client::{Client, Environment},
    clock::ServerClock,
    error::Context,
    objects::Objects,
    options::Source,
    store::{S3Store, Server},
};

/// A backend that keeps locks in an S3 bucket.
///
/// Each lock is an object that is replaced with conditional writes. `lock-s3/README.md` in the repository lists the
/// guarantees and the cost.
#[derive(Debug)]
pub struct S3Backend(DocumentBackend);

impl S3Backend {
    /// Connects to the store, and checks that it supports conditional writes.
    ///
    /// # Errors
    ///
    /// - [`InvalidInput`](lock_core::ErrorKind::InvalidInput): a setting is not valid, or the bucket does not exist.
    /// - [`Denied`](lock_core::ErrorKind::Denied): the keys or a certificate are refused, or a permission is missing.
    /// - [`Unsupported`](lock_core::ErrorKind::Unsupported): the store has no conditional writes, or ignores them.
    ///   A bucket with versioning on Ceph is refused too.
    /// - [`Unavailable`](lock_core::ErrorKind::Unavailable): the store cannot be reached.
    /// - [`NoRuntime`](lock_core::ErrorKind::NoRuntime): there is no Tokio runtime here.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes the connections. The object `polylock-probe` may have been written.
    ///
    /// ```no_run
    /// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_s3 as s3; } }
    /// # async fn f() -> lock_core::Result<()> {
    /// use polylock::backend::s3::{S3Backend, S3Options};
    ///
    /// let backend = S3Backend::connect(S3Options::new("my-bucket").region("eu-central-1")).await?;
    /// let locks = polylock::Locks::new(backend)?;
    /// # Ok(()) }
    /// ```
    pub async fn connect(options: S3Options) -> Result<Self> {
        current_runtime()?;
        let (mut protocol, keys) = (options.protocol, &options.keys);
        let documents = match &options.source {
            Source::Bucket(bucket) => {
                let client = Client::new(bucket, &options, Environment::of_process()).await?;
                let probed = client.open()?;
                let server = Server::connect(&probed, keys.clone(), Some(client.endpoint.clone())).await?;
                if server.has_several_drives() {
                    // Always read before a grant. If MinIO lacks a quorum of drives, it accepts any write, and only a
                    // read detects the missing quorum.
                    protocol.reuse_for = Duration::ZERO;
                }
                // The application's runtime reuses the probe's client, which already has a connection.
                let mut probed = Some(probed);
                let store = || {
                    Ok(S3Store {
                        objects: probed.take().map_or_else(|| client.open(), Ok)?,
                        server: Arc::clone(&server),
                    })
                };
                DocumentBackend::open(store, protocol)?
            }
            Source::Store(given) => {
                let context = Context::new(format!("the store {given}"), &options);
                let objects = Objects::given(Arc::clone(given), Arc::new(context))?;
                let server = Server::connect(&objects, keys.clone(), None).await?;
                protocol.clock_lag = ServerClock::LAG;
                DocumentBackend::new(S3Store { objects, server }, protocol)
            }
        };
        Ok(Self(documents))
    }
}

lock_core::forward_backend!(impl for S3Backend, self => self.0);
