use std::{fmt, path::PathBuf, time::Duration};

use lock_core::{
    Error, Result,
    backend::{Login, Url},
};
use lock_document::StoreOptions;

use crate::{
    guarantees,
    prefix::{Prefix, is_label},
};

/// Options for connecting to a Kubernetes cluster.
#[derive(Clone, Debug)]
pub struct KubernetesOptions {
    pub(crate) given: Option<Given>,
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
    pub(crate) namespace: Option<String>,
    /// A URL is shared between machines, so it may not rely on the default namespace of a kubeconfig.
    pub(crate) is_from_url: bool,
    pub(crate) prefix: Prefix,
    connect_timeout: Option<Duration>,
    pub(crate) store: StoreOptions,
}

/// What the application passes in place of a kubeconfig.
#[derive(Clone)]
pub(crate) enum Given {
    Config(Box<kube::Config>),
    Client(kube::Client),
}

impl KubernetesOptions {
    const URL_KEYS: &[&str] = &["connect_timeout", "context", "kubeconfig", "prefix", "skew"];

    /// Creates options that take the cluster and namespace from your kubeconfig, or from the pod if there is none.
    #[must_use]
    pub fn new() -> Self {
        Self {
            given: None,
            kubeconfig: None,
            context: None,
            namespace: None,
            is_from_url: false,
            prefix: Prefix::default(),
            connect_timeout: None,
            store: guarantees::store_options(),
        }
    }

    /// Parses a `kubernetes:` URL. The other methods of this type name the URL options that correspond to them.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the URL is not valid.
    pub fn from_url(mut url: Url) -> Result<Self> {
        let mut options = Self { is_from_url: true, ..Self::new() };
        let namespace = url.rest().trim_matches('/');
        if !namespace.is_empty() {
            options = options.namespace(namespace).map_err(|_| {
                url.invalid(
                    "only a namespace can follow `kubernetes:`, as in kubernetes:shop; the server and the login \
                     come from the pod or the kubeconfig",
                )
            })?;
        }
        options.kubeconfig = url.take_option("kubeconfig").map(PathBuf::from);
        options.context = url.take_option("context");
        options.prefix = Prefix::new(url.take_option("prefix").unwrap_or_default())?;
        options.store.skew = url.take_duration("skew")?.unwrap_or(options.store.skew);
        options.connect_timeout = url.take_duration("connect_timeout")?;
        url.deny_unknown_options(Self::URL_KEYS)?;
        Ok(options)
    }

    /// Sets the namespace of the Leases. URL: `kubernetes:NAMESPACE`. Default: the context's or the pod's namespace.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the name is not valid for a
    /// namespace.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Result<Self> {
        self.namespace = Some(valid_namespace(namespace.into())?);
        Ok(self)
    }

    /// Reads this kubeconfig. URL: `kubeconfig`. Default: the files in `KUBECONFIG`, or `~/.kube/config`.
    #[must_use]
    pub fn kubeconfig(mut self, path: impl Into<PathBuf>) -> Self {
        self.kubeconfig = Some(path.into());
        self
    }

    /// Uses this context of the kubeconfig. URL: `context`. Default: the current context.
    #[must_use]
    pub fn context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }

    /// Takes the server and the login from this configuration, and reads no kubeconfig.
    ///
    /// polylock opens its own connections, so renewals continue while the application's runtime is blocked. These
    /// connections neither need nor change the default `CryptoProvider` of rustls.
    #[must_use]
    pub fn config(mut self, config: kube::Config) -> Self {
        self.given = Some(Given::Config(Box::new(config)));
        self
    }

    /// Sends all requests through this client, and reads no kubeconfig.
    ///
    /// The client runs on the application's runtime, so no lock is renewed while that runtime is blocked. If a lease
    /// ends in the meantime, the guard reports the lock as lost. Prefer [`config`](Self::config), unless the requests
    /// need your client's middleware.
    ///
    /// Your client also decides how to look up the server, and when to read its files and replace its connections.
    /// Build it with `Config::default_retry` turned off, or its retries hide an overloaded server from polylock.
    #[must_use]
    pub fn client(mut self, client: kube::Client) -> Self {
        self.given = Some(Given::Client(client));
        self
    }

    /// Sets the prefix of the name of every Lease. URL: `prefix`. Default: none.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the prefix has more than 100
    /// characters, or is not a valid beginning for a Lease's name.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Result<Self> {
        self.prefix = Prefix::new(prefix.into())?;
        Ok(self)
    }

    /// Sets the maximum difference between the clocks of the API servers. URL: `skew`. Default: 1 s.
    ///
    /// The lock of a holder that has crashed stays taken this much longer.
    #[must_use]
    pub fn skew(mut self, skew: Duration) -> Self {
        self.store.skew = skew;
        self
    }

    /// Sets the timeout for opening a connection, and for the first request. URL: `connect_timeout`. Default: 5 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Returns `connect_timeout` or its default.
    pub(crate) fn timeout(&self) -> Duration {
        self.connect_timeout.unwrap_or(Duration::from_secs(5))
    }

    /// Returns the connect timeout in the form that `dial` takes. `dial` applies the timeout to the DNS lookup only if
    /// the user has set it, which shows as a difference from the default that was passed to `Login::new`.
    pub(crate) fn dial_settings(&self) -> Login {
        let mut settings =
            Login::new(if self.connect_timeout.is_some() { Duration::MAX } else { self.timeout() });
        settings.connect_timeout = self.timeout();
        settings
    }

    /// Returns the namespace that was set, or else `default`.
    pub(crate) fn namespace_or(&self, default: &str) -> Result<String> {
        valid_namespace(self.namespace.as_deref().unwrap_or_else(|| default.trim()).into())
    }
}

impl Default for KubernetesOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// Shows no field, because the arguments of a login plugin may be secret.
impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Config(_)) { "Config" } else { "Client" })
    }
}

fn valid_namespace(namespace: String) -> Result<String> {
    if namespace.len() > 63 || !is_label(&namespace) {
        return Err(Error::invalid_input(format!(
            "invalid namespace {namespace:?}: expected at most 63 lower-case letters, digits and `-`"
        )));
    }
    Ok(namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<KubernetesOptions> {
        KubernetesOptions::from_url(Url::parse(url)?)
    }

    #[test]
    fn every_option_can_be_set_in_a_url() {
        for url in ["kubernetes:", "kubernetes://", "kubernetes:///"] {
            assert_eq!(parse(url).unwrap().namespace, None);
        }
        for url in ["kubernetes:shop", "kubernetes://shop", "kubernetes:///shop"] {
            assert_eq!(parse(url).unwrap().namespace.as_deref(), Some("shop"));
        }
        let options =
            parse("kubernetes:?context=me@prod&kubeconfig=/k&prefix=a-&skew=3s&connect_timeout=7s").unwrap();
        assert_eq!((options.context.as_deref(), options.kubeconfig), (Some("me@prod"), Some("/k".into())));
        assert_eq!(options.prefix, Prefix::new("a-".into()).unwrap());
        assert_eq!((options.store.skew.as_secs(), options.connect_timeout.unwrap().as_secs()), (3, 7));
    }

    #[test]
    fn an_invalid_url_is_refused_without_repeating_secrets() {
        for (bad, cause) in [
            ("kubernetes://me:s3cr3t@host:6443", "only a namespace"),
            ("kubernetes:a/b", "only a namespace"),
            ("kubernetes:?token=s3cr3t", "unknown option \"token\""),
            ("kubernetes:?skew=s3cr3t", "`skew`"),
            ("kubernetes:?prefix=A", "`prefix`"),
        ] {
            let error = format!("{0} {0:?}", parse(bad).unwrap_err());
            assert!(error.contains(cause) && !error.contains("s3cr3t"), "{bad}: {error}");
        }
    }
}
