//! Writes certificates and keys for the drivers that take only PEM.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Encodes certificates in PEM format.
#[must_use]
pub fn certificates(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| section("CERTIFICATE", certificate)).collect()
}

/// Encodes a private key in PEM format.
#[must_use]
pub fn private_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    section(label, key.secret_der())
}

fn section(label: &str, der: &[u8]) -> String {
    ::pem::encode(&::pem::Pem::new(label, der))
}
