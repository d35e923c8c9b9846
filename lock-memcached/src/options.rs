use std::{path::Path, time::Duration};

use lock_core::{
    Result,
    backend::{Address, ClientCertificate, Login, TlsMode, Url},
};

use crate::key::Prefix;

/// Options for connecting to a memcached server.
#[derive(Clone, Debug)]
pub struct MemcachedOptions {
    pub(crate) server: Address,
    pub(crate) prefix: Prefix,
    pub(crate) login: Login,
}

const DEFAULT_PORT: u16 = 11211;

impl MemcachedOptions {
    const URL_KEYS: &[&str] = &["ca", "cert", "connect_timeout", "key", "prefix", "tls"];

    /// Creates options for the given host and the default port, 11211.
    #[must_use]
    pub fn new(host: impl Into<String>) -> Self {
        Self {
            server: Address::new(host, DEFAULT_PORT),
            prefix: Prefix::default(),
            login: Login::new(Duration::from_secs(1)),
        }
    }

    /// Parses a `memcached://` URL. The methods below name the URL option for each setting.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the URL is not valid. The error never
    /// contains a password.
    pub fn from_url(mut url: Url) -> Result<Self> {
        let authority = url.authority()?;
        if authority.user.is_some() || authority.password.is_some() || url.option("password_file").is_some() {
            return Err(
                url.invalid("polylock cannot log in to memcached; use a server that needs no password")
            );
        }
        if !authority.path.is_empty() {
            return Err(url.invalid("only options can follow the address"));
        }
        let server = Address::parse(&authority.servers, DEFAULT_PORT).ok_or_else(|| {
            url.invalid("it needs the address of one server, such as memcached://127.0.0.1:11211")
        })?;
        let mut options = Self { server, ..Self::new("") };
        if let Some(prefix) = url.take_option("prefix") {
            options = options.prefix(prefix)?;
        }
        options.login = options.login.read(&mut url, &authority, &[])?;
        url.deny_unknown_options(Self::URL_KEYS)?;
        Ok(options)
    }

    /// Sets the port of the server. Default: 11211.
    #[must_use]
    pub fn port(mut self, port: u16) -> Self {
        self.server.port = port;
        self
    }

    /// Sets the prefix of every key. URL: `prefix`. Default: `polylock:`.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`](lock_core::ErrorKind::InvalidInput) if the prefix is longer than 100
    /// characters, or contains a space or a character that is not printable ASCII.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Result<Self> {
        self.prefix = Prefix::new(prefix)?;
        Ok(self)
    }

    /// Sets how the connection is protected. URL: `tls`. Default: [`TlsMode::Off`].
    ///
    /// memcached cannot be asked whether it has TLS, so [`TlsMode::Prefer`] means [`TlsMode::Encrypt`].
    #[must_use]
    pub fn tls_mode(mut self, mode: TlsMode) -> Self {
        self.login.tls.mode = Some(if mode == TlsMode::Prefer { TlsMode::Encrypt } else { mode });
        self
    }

    /// Uses TLS. The server's certificate is verified with the root certificates in this PEM file, and no others. URL: `ca`.
    #[must_use]
    pub fn root_certificates(mut self, pem_file: impl AsRef<Path>) -> Self {
        self.login.tls.ca = Some(pem_file.as_ref().into());
        self.login.tls.mode.get_or_insert(TlsMode::Verify);
        self
    }

    /// Uses TLS, and sends the certificate in this PEM file to a server that asks for one. URL: `cert` and `key`.
    #[must_use]
    pub fn client_certificate(mut self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        let (certificate, key) = (certificate.as_ref().into(), key.as_ref().into());
        self.login.tls.client = Some(ClientCertificate { certificate, key });
        self.login.tls.mode.get_or_insert(TlsMode::Verify);
        self
    }

    /// Sets the timeout for each step of opening a connection. URL: `connect_timeout`. Default: 1 s.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.login.connect_timeout = timeout;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<MemcachedOptions> {
        MemcachedOptions::from_url(Url::parse(url)?)
    }

    #[test]
    fn every_option_can_be_set_in_a_url() {
        assert_eq!(parse("memcached://h").unwrap().server, Address::new("h", 11211));
        let options = parse("memcached://[::1]:7?prefix=app:&connect_timeout=2s").unwrap();
        assert_eq!(options.server, Address::new("::1", 7));
        assert_eq!(options.prefix, Prefix::new("app:").unwrap());
        assert_eq!(options.login.connect_timeout, Duration::from_secs(2));
    }

    #[test]
    fn an_invalid_url_is_refused_without_repeating_secrets() {
        for bad in [
            "memcached:h",
            "memcached://",
            "memcached://h,i",
            "memcached://me:s3cr3t@h",
            "memcached://h/s3cr3t",
            "memcached://h?connect_timeout=s3cr3t",
            "memcached://h?password_file=s3cr3t",
        ] {
            let error = parse(bad).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{bad}: {error:?}");
        }
    }
}
