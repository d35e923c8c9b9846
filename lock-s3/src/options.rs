use std::{fmt, path::Path, sync::Arc, time::Duration};

use lock_core::{
    Result,
    backend::{ClientCertificate, Login, Password, TlsMode, Url},
};
use lock_document::StoreOptions;
use object_store::ObjectStore;

use crate::{guarantees, keys::Keys, syntax::is_plain_name};

/// Options for connecting to an S3 bucket.
///
/// Settings that you leave out are read from the `AWS_*` environment variables when the backend connects. The `Debug`
/// output contains no secrets.
#[derive(Clone, Debug)]
pub struct S3Options {
    pub(crate) source: Source,
    pub(crate) keys: Keys,
    pub(crate) endpoint: Option<String>,
    pub(crate) bucket_in_endpoint: Option<bool>,
    pub(crate) region: Option<String>,
    /// The login settings, in which the user is the access key and the password is the secret key.
    pub(crate) login: Login,
    pub(crate) session_token: Option<Password>,
    pub(crate) protocol: StoreOptions,
}

/// Where the objects are.
#[derive(Clone)]
pub(crate) enum Source {
    Bucket(String),
    Store(Arc<dyn ObjectStore>),
}

impl S3Options {
    const URL_KEYS: &[&str] =
        &["bucket_in_endpoint", "endpoint", "poll_interval", "region", "session_token", "skew"];

    /// Creates options for an existing bucket.
    #[must_use]
    pub fn new(bucket: impl Into<String>) -> Self {
        Self::of(Source::Bucket(bucket.into()))
    }

    /// Creates options for your own `ObjectStore`, which must support writes that are conditional on an ETag.
    ///
    /// Build the store with the re-exported [`object_store`] crate, so that the versions match. The store has its own
    /// endpoint, keys and TLS settings, so the corresponding options have no effect. It also decides how to look up the
    /// server, and when to read its files and replace its connections.
    ///
    /// ```no_run
    /// # mod polylock { pub use lock_core::*; pub mod backend { pub use lock_s3 as s3; } }
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use polylock::backend::s3::object_store::{RetryConfig, aws::AmazonS3Builder};
    /// use polylock::backend::s3::{S3Backend, S3Options};
    ///
    /// let no_retries = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    /// let store = AmazonS3Builder::from_env().with_bucket_name("my-bucket").with_retry(no_retries).build()?;
    /// let backend = S3Backend::connect(S3Options::with_store(std::sync::Arc::new(store))).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Requirements
    ///
    /// - **Turn off the store's retries,** as `max_retries: 0` does above. polylock retries requests itself, and must
    ///   see every write that times out, because such a write can still arrive later and acquire the lock.
    /// - **Use this store only for locks.** Otherwise, renewals may reuse a connection that your application opened on
    ///   its own Tokio runtime. If that runtime is blocked, the renewals stall.
    /// - **Choose a cryptography library for TLS,** or the HTTP client of `object_store` panics. Either call
    ///   `rustls::crypto::ring::default_provider().install_default()` at startup, or enable the `aws` feature of
    ///   `object_store`.
    ///
    /// # Limits
    ///
    /// polylock cannot see the response headers of your store. It therefore cannot warn you about risky bucket
    /// settings, or read the server's time from `Date`. It estimates the time instead, by writing the object
    /// `polylock-clock` at most once a minute. As a result, a crashed holder's lock can stay busy for one more second.
    ///
    /// Your store bypasses polylock's workarounds for MinIO, so do not supply one if your MinIO has several drives.
    /// With a single drive, two smaller problems remain:
    ///
    /// - If someone deletes a held lock's object, the next renewal recreates the object instead of reporting a loss.
    /// - MinIO closes the connection after it rejects a conditional write, so the next write can fail with a temporary
    ///   error.
    #[must_use]
    pub fn with_store(store: Arc<dyn ObjectStore>) -> Self {
        Self::of(Source::Store(store))
    }

    /// Parses an `s3://` URL. The other methods of this type name the URL options that correspond to them.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the URL is not valid. The error
    /// contains no secret.
    pub fn from_url(mut url: Url) -> Result<Self> {
        // Find the bucket after the last `@`, because a secret key may contain slashes.
        let authority = url.authority_after_last_at()?;
        if !is_plain_name(&authority.servers) {
            return Err(url.invalid(
                "it needs the name of a bucket, as in s3://bucket/prefix; a server goes into the option `endpoint`",
            ));
        }
        let mut options = Self::new(&authority.servers).prefix(&authority.path)?;
        options.login = options.login.read(&mut url, &authority, &[])?;
        (options.endpoint, options.region) = (url.take_option("endpoint"), url.take_option("region"));
        if let Some(text) = url.take_option("bucket_in_endpoint") {
            let invalid = |_| url.invalid("`bucket_in_endpoint` must be `true` or `false`");
            options = options.bucket_in_endpoint(text.parse().map_err(invalid)?);
        }
        options.session_token = url.take_option("session_token").map(Password::Text);
        let has_key = options.login.user.is_some();
        if has_key != options.login.password.is_some() || !has_key && options.session_token.is_some() {
            return Err(url.invalid(
                "it needs both keys or none: s3://ACCESS_KEY:SECRET_KEY@bucket, or s3://ACCESS_KEY@bucket with the \
                 secret key in `password_file`",
            ));
        }
        if let Some(skew) = url.take_duration("skew")? {
            options = options.skew(skew);
        }
        if let Some(interval) = url.take_duration("poll_interval")? {
            options = options.poll_interval(interval);
        }
        url.deny_unknown_options(&[Self::URL_KEYS, Login::URL_KEYS].concat())?;
        Ok(options)
    }

    /// Sets the prefix under which locks are stored. URL: the path. Default: `polylock`.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the prefix has more than 255 bytes, a
    /// control character, or a part that is empty, `.` or `..`.
    pub fn prefix(mut self, prefix: impl AsRef<str>) -> Result<Self> {
        self.keys = Keys::new(prefix.as_ref())?;
        Ok(self)
    }

    /// Sets the server, such as `https://minio.internal:9000`. URL: `endpoint`. Default: `AWS_ENDPOINT_URL`, or else AWS.
    #[must_use]
    pub fn endpoint(mut self, endpoint: impl Into<String>) -> Self {
        self.endpoint = Some(endpoint.into());
        self
    }

    /// Sets whether the endpoint already names the bucket, as in `https://my-bucket.storage.example`. If not, the
    /// bucket is added to its path. URL: `bucket_in_endpoint`. Default: `false`.
    #[must_use]
    pub fn bucket_in_endpoint(mut self, is_included: bool) -> Self {
        self.bucket_in_endpoint = Some(is_included);
        self
    }

    /// Sets the region of the bucket. URL: `region`. Default: `AWS_REGION`, or else `us-east-1`.
    #[must_use]
    pub fn region(mut self, region: impl Into<String>) -> Self {
        self.region = Some(region.into());
        self
    }

    /// Signs requests with these keys. URL: in front of the bucket, or the secret key in `password_file`.
    ///
    /// If the secret key is in a file, that file is read for each request.
    #[must_use]
    pub fn credentials(mut self, access_key: impl Into<String>, secret_key: Password) -> Self {
        (self.login.user, self.login.password) = (Some(access_key.into()), Some(secret_key));
        self
    }

    /// Sets the token that belongs to temporary [`credentials`](Self::credentials). URL: `session_token`.
    #[must_use]
    pub fn session_token(mut self, token: Password) -> Self {
        self.session_token = Some(token);
        self
    }

    /// Sets how the server is verified. URL: `tls`. Default: [`TlsMode::Verify`], unless the endpoint begins with `http://`.
    #[must_use]
    pub fn tls_mode(mut self, mode: TlsMode) -> Self {
        self.login.tls.mode = Some(mode);
        self
    }

    /// Trusts only the root certificates in this PEM file. URL: `ca`. Default: `AWS_CA_BUNDLE`, or else the system's
    /// certificates.
    #[must_use]
    pub fn root_certificates(mut self, pem_file: impl AsRef<Path>) -> Self {
        self.login.tls.ca = Some(pem_file.as_ref().into());
        self
    }

    /// Sends the certificate in this PEM file to a server that asks for one. URL: `cert` and `key`.
    #[must_use]
    pub fn client_certificate(mut self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        let (certificate, key) = (certificate.as_ref().into(), key.as_ref().into());
        self.login.tls.client = Some(ClientCertificate { certificate, key });
        self
    }

    /// Sets the timeout for opening a connection, and for each request of the probe. URL: `connect_timeout`. Default: 5 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.login.connect_timeout = timeout;
        self
    }

    /// Sets the maximum difference between the clocks of the store's servers. URL: `skew`. Default: 1 s.
    ///
    /// The lock of a dead holder stays taken this much longer.
    #[must_use]
    pub fn skew(mut self, skew: Duration) -> Self {
        self.protocol.skew = skew;
        self
    }

    /// Sets how often a waiting process reads the lock. URL: `poll_interval`. Default: 1 s.
    #[must_use]
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.protocol.poll_interval = interval;
        self
    }

    fn of(source: Source) -> Self {
        Self {
            source,
            keys: Keys::default(),
            endpoint: None,
            bucket_in_endpoint: None,
            region: None,
            login: Login::new(Duration::from_secs(5)),
            session_token: None,
            protocol: guarantees::store_options(),
        }
    }
}

/// Uses the store's `Display` output, because its `Debug` output may contain credentials.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket(bucket) => write!(f, "the bucket {bucket:?}"),
            Self::Store(store) => write!(f, "the store {store}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<S3Options> {
        S3Options::from_url(Url::parse(url)?)
    }

    #[test]
    fn every_option_can_be_set_in_a_url() {
        let query = "endpoint=http://127.0.0.1:1&region=r&session_token=s3cr3t&skew=3s&poll_interval=7s";
        let options = parse(&format!("s3://key:1/s3cr3t+@b.c/app/locks/?{query}")).unwrap();
        assert!(!format!("{options:?}").contains("s3cr3t"), "{options:?}");
        assert_eq!(format!("{:?}", options.source), "the bucket \"b.c\"");
        assert_eq!(options.keys, Keys::new("app/locks").unwrap());
        assert_eq!(options.endpoint.unwrap() + &options.region.unwrap(), "http://127.0.0.1:1r");
        assert_eq!(options.login.password.unwrap().read().unwrap(), "1/s3cr3t+");
        assert_eq!((options.protocol.skew.as_secs(), options.protocol.poll_interval.as_secs()), (3, 7));
        assert_eq!(parse("s3://b").unwrap().keys, parse("s3://b/polylock").unwrap().keys);
    }

    #[test]
    fn an_invalid_url_is_refused_with_its_cause_and_without_secrets() {
        for (url, cause) in [
            ("s3:b", "s3://"),
            ("s3://", "name of a bucket"),
            ("s3://key:s3cr3t@127.0.0.1:9000/b", "`endpoint`"),
            ("s3://key:s3cr3t", "name of a bucket"),
            ("s3://b/a/../s3cr3t", "prefix"),
            ("s3://s3cr3t@b", "both keys"),
            ("s3://b?password_file=/s3cr3t", "both keys"),
            ("s3://b?session_token=s3cr3t", "both keys"),
            ("s3://b?bucket_in_endpoint=s3cr3t", "`true` or `false`"),
            ("s3://b?skew=s3cr3t", "`skew`"),
            ("s3://key:s3cr3t@b?secret_access_key=s3cr3t", "unknown option"),
        ] {
            let error = parse(url).unwrap_err();
            assert!(error.to_string().contains(cause), "{url}: {error}");
            assert!(!format!("{error:?}").contains("s3cr3t"), "{url}: {error:?}");
        }
    }
}
