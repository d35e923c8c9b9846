use std::{io, sync::Arc};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{ClientCertificate, Tls, TlsMode},
};
use rustls::{
    ClientConfig, InconsistentKeys,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{files, verifier::Verifier};

/// Performs the client side of TLS handshakes.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    verifies_host: bool,
}

impl Connector {
    /// Creates a connector, loading the certificate files. It verifies servers unless the settings choose another
    /// mode. `protocols` are offered with ALPN.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`] if a certificate or key file cannot be read or is invalid.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn new(tls: &Tls, protocols: &[&str]) -> Result<Self> {
        let mode = tls.mode.unwrap_or(TlsMode::Verify);
        let authorities = match &tls.ca {
            Some(file) if mode >= TlsMode::VerifyCa => Some(files::certificates(file).await?),
            _ => None,
        };
        let mut connector = Self::trusting(mode, authorities).await?;
        Arc::make_mut(&mut connector.config).alpn_protocols =
            protocols.iter().map(|protocol| protocol.as_bytes().into()).collect();
        let Some(ClientCertificate { certificate, key: file }) = &tls.client else { return Ok(connector) };
        let (key, chain) = (files::private_key(file).await?, files::certificates(certificate).await?);
        connector.with_identity(chain, key, [&format!("{certificate:?}"), &format!("the key in {file:?}")])
    }

    /// Creates a connector that trusts `authorities`, or the system's CAs if that is `None`. The connector has no
    /// client certificate.
    ///
    /// # Errors
    ///
    /// Returns an error if the system's root certificates are needed but missing. [`TlsMode::VerifyCa`] requires
    /// `authorities`, because anyone can get a certificate from a public CA.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn trusting(mode: TlsMode, authorities: Option<Vec<CertificateDer<'static>>>) -> Result<Self> {
        // Choose the crypto provider explicitly, so that a default provider installed by the application has no effect.
        #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
        let provider = Arc::new(ring::default_provider());
        #[cfg(feature = "p521")]
        let algorithms = crate::p521::algorithms();
        #[cfg(not(feature = "p521"))]
        let algorithms = provider.signature_verification_algorithms;
        let verifier = match authorities {
            _ if mode < TlsMode::VerifyCa => Verifier::public(mode, Vec::new(), algorithms),
            Some(authorities) => Verifier::private(mode, authorities, algorithms),
            None if mode == TlsMode::VerifyCa => {
                return Err(Error::invalid_input(
                    "without a host name check, anyone could use a certificate from a public \
                     authority; set the option `ca` to the PEM file of your own authority",
                ));
            }
            None => Verifier::public(mode, files::system_certificates().await?, algorithms),
        };
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| Error::new(ErrorKind::Internal, "TLS could not be set up").with_source(e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Self { config: Arc::new(config.with_no_client_auth()), verifies_host: mode == TlsMode::Verify })
    }

    /// Adds a client certificate, which may be X.509 version 1. Error messages use `names` for `chain` and `key`.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::InvalidInput`] if the key is not supported, or does not belong to the certificate.
    pub fn with_identity(
        mut self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        names: [&str; 2],
    ) -> Result<Self> {
        let [chain_name, key_name] = names;
        let key = self.config.crypto_provider().key_provider.load_private_key(key).map_err(|e| {
            Error::invalid_input(format!("{key_name} is of a kind or size that is not supported"))
                .with_source(e)
        })?;
        let identity = CertifiedKey::new(chain, key);
        // Reject only a definite mismatch. Any other error means that rustls cannot parse the certificate, which the
        // server may still accept.
        if identity.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err(Error::invalid_input(format!("{key_name} does not belong to {chain_name}")));
        }
        Arc::make_mut(&mut self.config).client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(identity));
        Ok(self)
    }

    /// Returns `true` if this connector is known to verify a server's certificate and name. This is not public API.
    #[doc(hidden)]
    #[must_use]
    pub fn verifies_host(&self) -> bool {
        self.verifies_host
    }

    /// Returns the rustls configuration, for a driver that performs its own handshakes.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        ClientConfig::clone(&self.config)
    }

    /// Performs the handshake with the server that has this host name.
    ///
    /// With TLS 1.3, a server that refuses the client's certificate does so after the handshake, so the error appears
    /// at the first read.
    ///
    /// # Errors
    ///
    /// Returns an error if the handshake fails. [`Problem::of`](crate::Problem::of) finds the cause.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the stream.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin,
    {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?} is not a valid host name for TLS"))
        })?;
        TlsConnector::from(self.config.clone()).connect(name, stream).await
    }
}

/// Wraps a driver's configuration, so that [`diagnose`](crate::diagnose) can repeat its handshake with the same
/// settings.
impl From<ClientConfig> for Connector {
    fn from(config: ClientConfig) -> Self {
        Self { config: Arc::new(config), verifies_host: false }
    }
}
