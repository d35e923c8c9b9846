use std::{
    error::Error as StdError,
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use kube::{Config, client::ConfigExt};
use lock_core::{
    Error, Result,
    backend::{Mutex, TlsMode},
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use secrecy::ExposeSecret;

use super::{blocking, files};

/// The certificates for new connections.
pub(super) struct Tls {
    config: Arc<Config>,
    plugin_gives_certificate: bool,
    loaded: Mutex<(lock_tls::Connector, Instant)>,
}

/// After this time, a new connection reads the certificates again, because clusters rotate them.
const RELOAD: Duration = Duration::from_secs(60);

impl Tls {
    /// Returns `None` for a server without TLS, such as `kubectl proxy`.
    pub(super) async fn new(config: Arc<Config>, plugin_gives_certificate: bool) -> Result<Option<Self>> {
        if config.cluster_url.scheme_str() == Some("http") {
            return Ok(None);
        }
        let loaded = Mutex::new((load(config.clone(), plugin_gives_certificate).await?, Instant::now()));
        Ok(Some(Self { config, plugin_gives_certificate, loaded }))
    }

    pub(super) fn mode(&self) -> TlsMode {
        if self.config.accept_invalid_certs { TlsMode::Encrypt } else { TlsMode::Verify }
    }

    pub(super) async fn connector(&self) -> lock_tls::Connector {
        let (mut connector, since) = self.loaded.lock().clone();
        if since.elapsed() >= RELOAD {
            match load(self.config.clone(), self.plugin_gives_certificate).await {
                Ok(fresh) => connector = fresh,
                Err(error) => tracing::warn!(%error, "keeping the previous certificates for Kubernetes"),
            }
            *self.loaded.lock() = (connector.clone(), Instant::now());
        }
        connector
    }
}

async fn load(config: Arc<Config>, plugin_gives_certificate: bool) -> Result<lock_tls::Connector> {
    if plugin_gives_certificate || config.accept_invalid_certs {
        return blocking(move || made_by_kube(&config)).await.map(Into::into);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match (&config.root_cert_file, &config.root_cert) {
        (Some(file), _) => lock_tls::files::certificates(file).await?,
        (None, Some(given)) => given.iter().cloned().map(CertificateDer::from).collect(),
        (None, None) => lock_tls::files::system_certificates().await?,
    });
    if roots.is_empty() {
        let text = "the kubeconfig's `certificate-authority` contains no certificate in PEM format";
        return Err(Error::invalid_input(text));
    }
    // The provider is explicit, so none is installed for the process, and the application's does not matter.
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder =
        builder.with_safe_default_protocol_versions().map_err(unusable)?.with_root_certificates(roots);
    let tls = match blocking(move || identity(&config)).await? {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(unusable)?,
        None => builder.with_no_client_auth(),
    };
    Ok(tls.into())
}

/// `kube` uses the default provider of rustls, which panics if there is none and two are compiled in.
fn made_by_kube(config: &Config) -> Result<ClientConfig> {
    files::check_size(config.auth_info.client_certificate.iter().chain(&config.auth_info.client_key))?;
    files::check_size(&config.root_cert_file)?;
    if CryptoProvider::get_default().is_none() {
        // It fails only if another thread was faster.
        let _ = ring::default_provider().install_default();
    }
    config.rustls_client_config().map_err(unusable)
}

/// The client certificate of the kubeconfig, and its key.
fn identity(config: &Config) -> Result<Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>> {
    let user = &config.auth_info;
    let chain = pem(
        "client-certificate",
        user.client_certificate_data.as_deref(),
        user.client_certificate.as_deref(),
    )?;
    let key = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let (chain, key) = match (chain, pem("client-key", key, user.client_key.as_deref())?) {
        (Some(chain), Some(key)) => (chain, key),
        (None, None) => return Ok(None),
        _ => {
            return Err(Error::invalid_input(
                "the kubeconfig needs both `client-certificate` and `client-key`",
            ));
        }
    };
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>().map_err(unusable)?;
    // The parser's error may quote the key.
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| {
        Error::invalid_input("the kubeconfig's `client-key` is no PEM key without a passphrase")
    })?;
    Ok(Some((chain, key)))
}

fn pem(field: &str, data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>> {
    let read = match (data, file) {
        (Some(data), _) => BASE64_STANDARD.decode(data).map_err(|_| format!("`{field}-data` is not Base64")),
        (None, Some(file)) => {
            files::read(file).map_err(|e| format!("`{field}` {file:?} cannot be read: {e}"))
        }
        (None, None) => return Ok(None),
    };
    read.map(Some).map_err(|problem| Error::invalid_input(format!("the kubeconfig's {problem}")))
}

fn unusable(error: impl StdError + Send + Sync + 'static) -> Error {
    Error::invalid_input("cannot use the certificates of the kubeconfig").with_source(error)
}
