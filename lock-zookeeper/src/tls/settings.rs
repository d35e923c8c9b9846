use std::{io, sync::Arc};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Address, ClientCertificate, Login, TlsMode},
};
use lock_tls::{Problem, TlsStream, files, pem};
use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::ServerName,
    server::ParsedCertificate,
};
use tokio::net::TcpStream;
use zookeeper_client::{Connector, TlsOptions};

/// A snapshot of the certificate files for one connection.
#[derive(Clone)]
pub(crate) struct TlsSettings {
    driver: TlsOptions,
    /// Our own TLS connector, which repeats a failed handshake because the driver does not report the cause.
    own: lock_tls::Connector,
}

impl TlsSettings {
    /// Reads the certificate files. Rejects settings that the driver does not support or that would make it panic.
    pub(crate) async fn load(login: &Login, servers: &[Address]) -> Result<Self> {
        if login.tls_mode() != TlsMode::Verify {
            let text = format!(
                "ZooKeeper's driver always verifies the server's certificate and host name; {} , with the option `ca` \
                 if the system does not trust the certificate",
                login.advice(TlsMode::Verify)
            );
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        if let Some(server) = servers.iter().find(|server| ServerName::try_from(&*server.host).is_err()) {
            return Err(Error::invalid_input(format!("{:?} is not a valid host name for TLS", server.host)));
        }
        let trusted = match &login.tls.ca {
            Some(file) => files::certificates(file).await?,
            None => files::system_certificates().await?,
        };
        let unusable = |e| Error::invalid_input("the TLS certificates cannot be used").with_source(e);
        let mut driver = TlsOptions::new().with_pem_ca(&pem::certificates(&trusted)).map_err(unusable)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted);
        let config = config_builder()?.with_root_certificates(roots);
        let Some(ClientCertificate { certificate, key: key_file }) = &login.tls.client else {
            return Ok(Self { driver, own: config.with_no_client_auth().into() });
        };
        let (chain, key) = (files::certificates(certificate).await?, files::private_key(key_file).await?);
        if let Some(Err(e)) = chain.first().map(ParsedCertificate::try_from) {
            let text = format!(
                "ZooKeeper's driver cannot read the certificate in {certificate:?}; if it has version 1, sign it again \
                 with an extension such as `extendedKeyUsage=clientAuth`"
            );
            return Err(Error::new(ErrorKind::Unsupported, text).with_source(e));
        }
        driver = driver
            .with_pem_identity(&pem::certificates(&chain), &pem::private_key(&key))
            .map_err(unusable)?;
        let config = config.with_client_auth_cert(chain, key).map_err(|e| {
            Error::invalid_input(format!("the key in {key_file:?} cannot be used with {certificate:?}"))
                .with_source(e)
        })?;
        Ok(Self { driver, own: config.into() })
    }

    pub(crate) fn apply(&self, connector: Connector) -> Connector {
        connector.with_tls(self.driver.clone())
    }

    pub(crate) async fn handshake(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.own.connect(host, stream).await
    }
}

/// Returns an error if a TLS problem explains why this server closes connections. The caller must apply a timeout.
pub(crate) async fn diagnose(server: &Address, tls: Option<&TlsSettings>, login: &Login) -> Option<Error> {
    let problem = lock_tls::diagnose(server, tls.map(|tls| &tls.own), b"srvr").await?;
    // Write our own advice for these problems, because `lock_tls` suggests TLS modes that this driver does not support.
    let cause = match problem {
        Problem::NotTrusted => format!(
            "is not signed by a trusted authority. With the certificate of its authority, or its own if it is \
             self-signed, {}",
            login.advice_for_ca()
        ),
        Problem::WrongName => {
            "does not have this host in its `subjectAltName`; connect by a name that it has, or \
                               make it again with this one"
                .into()
        }
        Problem::Expired => {
            "has expired or is not valid yet; renew it, or correct this machine's clock".into()
        }
        Problem::IsAuthority => {
            "is marked as an authority, which the driver cannot verify; make it again with \
                                 `-addext basicConstraints=critical,CA:FALSE`"
                .into()
        }
        Problem::BadCertificate => {
            "is not valid for a server; make it again with `extendedKeyUsage=serverAuth`".into()
        }
        _ => return Some(refusal(server, &problem.explain(login))),
    };
    Some(refusal(server, &format!("the server's TLS certificate {cause}")))
}

fn refusal(server: &Address, cause: &str) -> Error {
    Error::new(ErrorKind::Denied, format!("cannot connect to ZooKeeper at {server}: {cause}"))
}

/// Does what the driver's call of `ClientConfig::builder` does, but returns an error where that would panic.
///
/// That call uses the process's default crypto provider. Without a default, rustls installs the provider that was
/// compiled in, and panics if there are two.
fn config_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>> {
    let provider = match CryptoProvider::get_default() {
        Some(installed) => installed.clone(),
        None => {
            // Ignore an error, which only means that another thread has just installed a default provider.
            let _ = aws_lc_rs::default_provider().install_default();
            CryptoProvider::get_default().cloned().unwrap_or_else(|| Arc::new(aws_lc_rs::default_provider()))
        }
    };
    ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().map_err(|e| {
        Error::new(ErrorKind::Unsupported, "the default crypto provider of this process cannot do TLS")
            .with_source(e)
    })
}
