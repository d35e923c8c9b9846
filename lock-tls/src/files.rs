//! Reads certificates and keys without blocking the thread.

use std::{env, io, path::Path};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{read_file, runtime_shut_down},
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use x509_cert::{Certificate, der::Decode};

/// Reads the certificates from a PEM or DER file. The PEM text may be indented.
///
/// # Errors
///
/// Returns an error if the file cannot be read or contains no certificate.
///
/// # Cancel safety
///
/// Dropping the future has no effect.
pub async fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let error = |e| Error::invalid_input(format!("cannot read the certificates in {path:?}")).with_source(e);
    let contents = read_file(path).await.map_err(error)?;
    // The parser's error is dropped, because it may quote a private key from the same file.
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&plain_pem(&contents)).collect();
    let mut found = found.map_err(|_| {
        Error::invalid_input(format!(
            "{path:?} is not valid PEM; it may be cut short or lack its line breaks"
        ))
    })?;
    if found.is_empty() {
        found.push(contents.into());
    }
    // Tolerate entries that cannot be parsed, but require at least one valid certificate. Otherwise, every server would
    // be refused.
    if !found.iter().any(is_certificate) {
        return Err(Error::invalid_input(format!("{path:?} contains no certificate in PEM or DER format")));
    }
    Ok(found)
}

/// Reads a private key from a PEM or DER file. The PEM text may be indented.
///
/// # Errors
///
/// Returns an error if the file cannot be read or contains no unencrypted key.
///
/// # Cancel safety
///
/// Dropping the future has no effect.
pub async fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    let error = |e| Error::invalid_input(format!("cannot read the key in {path:?}")).with_source(e);
    let contents = read_file(path).await.map_err(error)?;
    // The parser's error is dropped, because it may quote the key.
    PrivateKeyDer::from_pem_slice(&plain_pem(&contents)).or_else(|_| contents.try_into()).map_err(|_| {
        Error::invalid_input(format!(
            "{path:?} contains no private key in PEM or DER format without a passphrase; `openssl pkey` removes a \
             passphrase"
        ))
    })
}

/// Loads the system's root certificates.
///
/// # Errors
///
/// Returns an error if the system has no root certificates, or if [`check_system_file`] fails.
///
/// # Cancel safety
///
/// Dropping the future has no effect.
pub async fn system_certificates() -> Result<Vec<CertificateDer<'static>>> {
    check_system_file().await?;
    // Read the files on a blocking thread. The caller may be on the thread that renews all locks, which a slow disk
    // must not delay.
    let found = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
    let found = found.map_err(|_| runtime_shut_down())?.certs;
    if found.is_empty() {
        let text = "this system has no root certificates; set the option `ca` to a PEM file";
        return Err(Error::new(ErrorKind::Unsupported, text));
    }
    Ok(found)
}

/// Checks the size of the file in `SSL_CERT_FILE`, because the library that reads it has no size limit.
///
/// # Errors
///
/// Returns an error if the file is too large.
///
/// # Cancel safety
///
/// Dropping the future has no effect.
pub async fn check_system_file() -> Result<()> {
    let Some(path) = env::var_os("SSL_CERT_FILE") else { return Ok(()) };
    match read_file(path.as_ref()).await {
        Err(e) if e.kind() == io::ErrorKind::FileTooLarge => {
            let text = format!("cannot read the certificates in {path:?}, which `SSL_CERT_FILE` names");
            Err(Error::invalid_input(text).with_source(e))
        }
        _ => Ok(()),
    }
}

/// Removes any byte order mark and indentation from PEM text. Windows editors can add the mark, and text that was
/// copied from YAML is often indented.
fn plain_pem(contents: &[u8]) -> Vec<u8> {
    let text = contents.strip_prefix("\u{feff}".as_bytes()).unwrap_or(contents);
    text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect::<Vec<_>>().join(&b'\n')
}

/// Returns `true` if `der` is a certificate. This tries two parsers, because each accepts some certificates that the
/// other refuses.
fn is_certificate(der: &CertificateDer<'_>) -> bool {
    webpki::anchor_from_trusted_cert(der).is_ok() || Certificate::from_der(der).is_ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use lock_conformance::servers::Certificates;

    use super::*;

    #[tokio::test]
    #[ignore = "needs openssl: run `cargo xtask test`"]
    async fn files_are_read_as_der_and_with_indentation() {
        let files = Certificates::self_signed().unwrap();
        let path = |name: &str| files.folder().join(name);
        files.openssl("x509 -in server.pem -outform der -out der.pem").unwrap();
        files.openssl("pkcs8 -topk8 -nocrypt -in server.key -outform der -out der.key").unwrap();
        for ending in ["pem", "key"] {
            let text = fs::read_to_string(path(&format!("server.{ending}"))).unwrap();
            let indented = format!("\u{feff}  {}", text.replace('\n', " \r\n\t  "));
            fs::write(path(&format!("indented.{ending}")), indented).unwrap();
        }
        let read = async |name: &str| {
            let chain = certificates(&path(&format!("{name}.pem"))).await.unwrap();
            (chain, private_key(&path(&format!("{name}.key"))).await.unwrap())
        };
        for name in ["der", "indented"] {
            assert_eq!(read(name).await, read("server").await, "{name}");
        }
    }

    #[tokio::test]
    #[ignore = "needs openssl: run `cargo xtask test`"]
    async fn a_file_without_a_certificate_or_a_key_is_named() {
        let files = Certificates::self_signed().unwrap();
        let (path, pem) = (files.folder().join("bad"), fs::read_to_string(files.file("server.pem")).unwrap());
        let lines: Vec<_> = pem.lines().collect();
        let without_a_line = [&lines[..2], &lines[3..]].concat().join("\n");
        for contents in ["", "0 words", &pem[..200], &lines.join(" "), &without_a_line] {
            fs::write(&path, contents).unwrap();
            for error in [certificates(&path).await.unwrap_err(), private_key(&path).await.unwrap_err()] {
                assert_eq!(error.kind(), ErrorKind::InvalidInput, "{contents}");
                assert!(error.to_string().contains(&format!("{path:?}")), "{error}");
            }
        }
    }
}
