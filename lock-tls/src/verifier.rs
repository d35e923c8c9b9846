use lock_core::backend::TlsMode;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{
        CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
    },
    server::ParsedCertificate,
};
use webpki::RawPublicKeyEntity;
use x509_cert::{
    Certificate, Version,
    der::{Decode, Encode},
    ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName},
};

/// Verifies servers as rustls does. If the user has set `ca`, the verifier also accepts three kinds of certificate that
/// OpenSSL accepts: one that is itself in the `ca` file, one in X.509 version 1, and one that has the host name only in
/// its common name.
#[derive(Debug)]
pub(crate) struct Verifier {
    mode: TlsMode,
    roots: RootCertStore,
    /// The certificates from the user's `ca` file. The list is empty if the verifier trusts the system's CAs.
    private: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Creates a verifier for the system's root certificates, which the caller passes as `trusted`.
    pub(crate) fn public(
        mode: TlsMode,
        trusted: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        // Skip any entries of the bundle that cannot be parsed.
        roots.add_parsable_certificates(trusted);
        Self { mode, roots, private: Vec::new(), algorithms }
    }

    /// Creates a verifier that trusts the certificates from the user's `ca` file.
    pub(crate) fn private(
        mode: TlsMode,
        trusted: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { private: trusted.clone(), ..Self::public(mode, trusted, algorithms) }
    }

    fn verify_issuer(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let refusal = match ParsedCertificate::try_from(server).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )
        }) {
            Ok(()) => return Ok(()),
            Err(refusal) => refusal,
        };
        let Ok(certificate) = parse(server) else { return Err(refusal) };
        let content = certificate.tbs_certificate();
        let is_old = content.version() == Version::V1;
        let has_signed = |authority| self.has_signed(authority, &certificate).unwrap_or(false);
        if self.private.iter().any(|trusted| trusted == server || is_old && has_signed(trusted)) {
            return verify_dates(&certificate, now);
        }
        // Report a version 1 or self-signed certificate as untrusted. rustls complains about its format, but we would
        // accept the certificate if its issuer were trusted.
        Err(if is_old || content.issuer() == content.subject() {
            CertificateError::UnknownIssuer.into()
        } else {
            refusal
        })
    }

    /// Returns `Some(true)` if `authority` has signed the certificate and is a CA without name constraints. Returns
    /// `None` if either certificate is malformed.
    fn has_signed(&self, authority: &CertificateDer<'_>, certificate: &Certificate) -> Option<bool> {
        let parsed = parse(authority).ok()?;
        let (issuer, content) = (parsed.tbs_certificate(), certificate.tbs_certificate());
        let may_sign =
            issuer.get_extension::<BasicConstraints>().ok()?.is_none_or(|(_, constraints)| constraints.ca)
                && issuer.get_extension::<NameConstraints>().ok()?.is_none();
        let (message, signature) = (content.to_der().ok()?, certificate.signature().as_bytes()?);
        let key = public_key(authority).ok()?;
        Some(
            may_sign
                && issuer.subject() == content.issuer()
                && is_signed(&key, self.algorithms.all, &message, signature),
        )
    }

    fn verify_name(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        // Fall back to the common name only if no CA has name constraints. rustls applies the constraints only to
        // `subjectAltName`, so the common name would bypass them.
        let is_unlimited = |authority: &CertificateDer<'_>| {
            parse(authority)
                .is_ok_and(|its| matches!(its.tbs_certificate().get_extension::<NameConstraints>(), Ok(None)))
        };
        if !self.private.is_empty()
            && self.private.iter().all(is_unlimited)
            && intermediates.iter().all(is_unlimited)
            && let Ok(certificate) = parse(server)
            && let Ok(None) = certificate.tbs_certificate().get_extension::<SubjectAltName>()
        {
            let name = certificate.tbs_certificate().subject().common_name().ok().flatten();
            let matches = name.is_some_and(|name| name.value().eq_ignore_ascii_case(&host.to_str()));
            return if matches { Ok(()) } else { Err(CertificateError::NotValidForName.into()) };
        }
        verify_server_name(&ParsedCertificate::try_from(server)?, host)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.mode >= TlsMode::VerifyCa {
            self.verify_issuer(server, intermediates, now)?;
        }
        if self.mode >= TlsMode::Verify {
            self.verify_name(server, intermediates, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(server).is_ok() {
            return crypto::verify_tls12_signature(message, server, signed, &self.algorithms);
        }
        let key = public_key(server)?;
        let mut offered = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid =
            offered.any(|(_, algorithms)| is_signed(&key, algorithms, message, signed.signature()));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(server).is_ok() {
            return crypto::verify_tls13_signature(message, server, signed, &self.algorithms);
        }
        crypto::verify_tls13_signature_with_raw_key(message, &public_key(server)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(certificate: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding.into())
}

fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let key = parse(certificate)?.tbs_certificate().subject_public_key_info().to_der();
    key.map(Into::into).map_err(|_| CertificateError::BadEncoding.into())
}

fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

fn verify_dates(certificate: &Certificate, now: UnixTime) -> Result<(), Error> {
    let validity = certificate.tbs_certificate().validity();
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet.into())
    } else if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_conformance::servers::Certificates;
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::Problem::{self, *};

    #[test]
    #[ignore = "needs openssl: run `cargo xtask test`"]
    fn a_server_is_accepted_only_if_it_is_trusted_named_and_valid() {
        let files = Certificates::with_authority_p256().unwrap();
        files.add_unusual().unwrap();
        // Create a second CA with the same name but a different key.
        let stranger = Certificates::with_authority_p256().unwrap();
        let load = |file: String| CertificateDer::from_pem_file(file).unwrap();
        let own = |name: &str| load(files.file(&format!("{name}.pem")));
        #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
        let algorithms = crypto::ring::default_provider().signature_verification_algorithms;
        let verify = |verifier: Verifier, server: &str, host: &str, days: u64| {
            let now = Duration::from_secs(UnixTime::now().as_secs() + days * 86_400);
            let (host, now) = (ServerName::try_from(host).unwrap(), UnixTime::since_unix_epoch(now));
            let refusal = verifier.verify_server_cert(&own(server), &[], &host, &[], now).err()?;
            Some(Problem::of(&refusal).unwrap())
        };
        for (server, ca) in [("server", "ca"), ("self-signed", "self-signed"), ("version-1", "ca")] {
            let trusting = |mode| Verifier::private(mode, vec![own(ca)], algorithms);
            let other = |mode| Verifier::private(mode, vec![load(stranger.file("ca.pem"))], algorithms);
            assert_eq!(verify(trusting(TlsMode::Verify), server, "localhost", 0), None, "{server}");
            assert_eq!(verify(trusting(TlsMode::Verify), server, "other", 0), Some(WrongName), "{server}");
            assert_eq!(verify(trusting(TlsMode::VerifyCa), server, "other", 0), None, "{server}");
            assert_eq!(
                verify(trusting(TlsMode::VerifyCa), server, "localhost", 9),
                Some(Expired),
                "{server}"
            );
            assert_eq!(
                verify(other(TlsMode::VerifyCa), server, "localhost", 0),
                Some(NotTrusted),
                "{server}"
            );
            assert_eq!(verify(other(TlsMode::Encrypt), server, "other", 9), None, "{server}");
        }
        let system = Verifier::public(TlsMode::Verify, vec![own("ca")], algorithms);
        assert!(verify(system, "version-1", "localhost", 0).is_some());

        // A CA that is restricted to other host names must not be able to bypass the restriction by putting the host in
        // a certificate's common name.
        let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
        let limit = "-addext nameConstraints=critical,permitted;DNS:team.example";
        files
            .openssl(&format!("{make} -subj /CN=limited -keyout limited.key -out limited.pem {limit}"))
            .unwrap();
        for ca in ["limited", "ca"] {
            let signed = format!("-CA {ca}.pem -CAkey {ca}.key -addext basicConstraints=CA:FALSE");
            files
                .openssl(&format!("{make} -subj /CN=localhost -keyout named.key -out named.pem {signed}"))
                .unwrap();
            let refusal = verify(
                Verifier::private(TlsMode::Verify, vec![own(ca)], algorithms),
                "named",
                "localhost",
                0,
            );
            assert_eq!(refusal.is_some(), ca == "limited", "{ca}: {refusal:?}");
        }
    }
}
