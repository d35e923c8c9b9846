//! Loads the certificates that a kubeconfig names.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use kube::{Config, config::AuthInfo};
use lock_core::{Error, Result, backend::TlsMode};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use secrecy::ExposeSecret;

use super::{blocking, credential::Identity, files};

/// Reads the certificates and builds a TLS connector. A login plugin's client certificate takes precedence over the
/// kubeconfig's.
pub(super) async fn load(config: Arc<Config>, of_plugin: Option<Identity>) -> Result<lock_tls::Connector> {
    let connector = match (&config.root_cert_file, &config.root_cert) {
        _ if config.accept_invalid_certs => lock_tls::Connector::trusting(TlsMode::Encrypt, None).await?,
        (Some(file), _) => trusting(lock_tls::files::certificates(file).await?).await?,
        (None, Some(given)) => trusting(given.iter().cloned().map(CertificateDer::from).collect()).await?,
        (None, None) => lock_tls::Connector::trusting(TlsMode::Verify, None).await?,
    };
    let identity = match of_plugin {
        None => blocking(move || identity(&config.auth_info)).await?,
        of_plugin => of_plugin,
    };
    let Some(Identity { chain, key }) = identity else { return Ok(connector) };
    // Discard the parser's errors, because they may quote the private key.
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>().ok();
    let chain = chain
        .filter(|chain| !chain.is_empty())
        .ok_or_else(|| Error::invalid_input("the client certificate for Kubernetes is not in PEM format"))?;
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| {
        Error::invalid_input("the client key for Kubernetes must be a PEM key without a passphrase")
    })?;
    connector.with_identity(chain, key, ["the client certificate", "the client key for Kubernetes"])
}

async fn trusting(authorities: Vec<CertificateDer<'static>>) -> Result<lock_tls::Connector> {
    let (usable, _) = RootCertStore::empty().add_parsable_certificates(authorities.iter().cloned());
    if usable == 0 {
        let text = "the kubeconfig's `certificate-authority` contains no certificate in PEM format";
        return Err(Error::invalid_input(text));
    }
    lock_tls::Connector::trusting(TlsMode::Verify, Some(authorities)).await
}

/// Reads the kubeconfig's client certificate and its key.
fn identity(user: &AuthInfo) -> Result<Option<Identity>> {
    let chain = pem(
        "client-certificate",
        user.client_certificate_data.as_deref(),
        user.client_certificate.as_deref(),
    )?;
    let key = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    match (chain, pem("client-key", key, user.client_key.as_deref())?) {
        (Some(chain), Some(key)) => Ok(Some(Identity { chain, key })),
        (None, None) => Ok(None),
        _ => Err(Error::invalid_input("the kubeconfig needs both `client-certificate` and `client-key`")),
    }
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
