use std::{error::Error as StdError, io};

use lock_core::backend::{Login, TlsMode};
use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error};

/// A TLS failure that the user has to fix, such as an untrusted certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// The server does not use TLS on this port.
    NoTls,
    /// The server takes only connections with TLS.
    NeedsTls,
    /// The server's certificate is not signed by a trusted CA.
    NotTrusted,
    /// The certificate is for another host.
    WrongName,
    /// The certificate is not valid at this time.
    Expired,
    /// The certificate is marked as a CA, and rustls does not accept such a certificate from a server.
    IsAuthority,
    /// The certificate uses X.509 version 1, which rustls's default verifier cannot parse.
    OldVersion,
    /// The certificate is refused for another reason.
    BadCertificate,
    /// The server asks for a client certificate, and got none that it accepts.
    ClientCertificate,
    /// Client and server have no version of TLS or no cipher in common.
    Incompatible,
}

impl Problem {
    /// Finds the problem in an error or its causes, if one of them comes from rustls.
    #[must_use]
    pub fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        if let Some(error) = error.downcast_ref() {
            return Self::of_rustls(error);
        }
        // Unwrap an I/O error with `get_ref`, because its `source` skips the wrapped error.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Self::of(wrapped),
            None => Self::of(error.source()?),
        }
    }

    fn of_rustls(error: &Error) -> Option<Self> {
        Some(match error {
            Error::InvalidMessage(_) => Self::NoTls,
            Error::InvalidCertificate(error) => Self::of_certificate(error),
            Error::AlertReceived(
                Alert::CertificateRequired
                | Alert::BadCertificate
                | Alert::UnknownCA
                | Alert::CertificateUnknown
                | Alert::CertificateExpired
                | Alert::CertificateRevoked
                | Alert::UnsupportedCertificate
                | Alert::DecryptError,
            ) => Self::ClientCertificate,
            Error::AlertReceived(
                Alert::HandshakeFailure | Alert::ProtocolVersion | Alert::InsufficientSecurity,
            )
            | Error::PeerIncompatible(_) => Self::Incompatible,
            _ => return None,
        })
    }

    fn of_certificate(error: &Certificate) -> Self {
        match error {
            // rustls reports a bad signature if the unknown issuer has the same name as a trusted CA.
            Certificate::UnknownIssuer | Certificate::BadSignature => Self::NotTrusted,
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => Self::WrongName,
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. } => Self::Expired,
            Certificate::Other(other) => match other.0.downcast_ref() {
                Some(webpki::Error::CaUsedAsEndEntity) => Self::IsAuthority,
                Some(webpki::Error::UnsupportedCertVersion) => Self::OldVersion,
                _ => Self::BadCertificate,
            },
            _ => Self::BadCertificate,
        }
    }

    /// Describes the problem, and suggests a corrected URL where one would help.
    #[must_use]
    pub fn explain(self, login: &Login) -> String {
        let unverified = format!(
            "To encrypt without verifying the server, which lets an impostor read your credentials, {}",
            login.advice(TlsMode::Encrypt)
        );
        match self {
            Self::NoTls => {
                format!("the server does not use TLS. If you trust the network, {}", login.advice(TlsMode::Off))
            }
            Self::NeedsTls => format!("the server requires TLS; {}", login.advice(TlsMode::Verify)),
            Self::NotTrusted => format!(
                "the server's TLS certificate is not signed by a trusted authority. {}With the certificate of its \
                 authority, or its own if it is self-signed, {} . {unverified}",
                // Name the CA file, because it may come from an environment variable or the user's home directory, and
                // be meant for another server.
                login.tls.ca.as_ref().map(|ca| format!("The authorities were read from {ca:?}. ")).unwrap_or_default(),
                login.advice_for_ca()
            ),
            Self::WrongName if login.tls.ca.is_none() => {
                format!("the server's TLS certificate is for another host name; connect by that name. {unverified}")
            }
            Self::WrongName => format!(
                "the server's TLS certificate is for another host name. Connect by that name, or to verify only its \
                 authority, {}",
                login.advice(TlsMode::VerifyCa)
            ),
            Self::Expired => format!(
                "the server's TLS certificate has expired or is not valid yet; renew it, or correct this machine's \
                 clock. {unverified}"
            ),
            Self::IsAuthority => format!(
                "the server's TLS certificate is self-signed and marked as an authority, which this driver cannot \
                 verify; make it again with `-addext basicConstraints=critical,CA:FALSE`. {unverified}"
            ),
            Self::OldVersion => "the server's TLS certificate has version 1, which this driver cannot read; sign it \
                                 again with a `subjectAltName`"
                .into(),
            Self::BadCertificate => format!("the server's TLS certificate is not valid for a server. {unverified}"),
            Self::ClientCertificate if login.tls.client.is_some() => {
                "the server refused the TLS client certificate; it must be valid, and signed by an authority that the \
                 server trusts"
                    .into()
            }
            Self::ClientCertificate => {
                format!("the server requires a TLS client certificate; {}", login.advice_for_client_certificate())
            }
            // Mention both causes, because a TLS 1.2 server sends the same alert for a missing client certificate as
            // for incompatible ciphers.
            Self::Incompatible => "the TLS handshake failed: the server requires a client certificate, or offers \
                                   neither TLS 1.2 nor 1.3 with a current cipher"
                .into(),
        }
    }
}
