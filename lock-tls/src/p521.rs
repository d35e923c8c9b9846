//! Verifies signatures on the curve P-521, which `ring` does not support. `etcd --auto-tls` generates keys on this
//! curve.

use std::sync::LazyLock;

use p521::ecdsa::{Signature, VerifyingKey, signature::Verifier};
use rustls::{
    SignatureScheme,
    crypto::{WebPkiSupportedAlgorithms, ring},
    pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id},
};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Returns the algorithms of `ring`, followed by P-521 with SHA-512.
pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    const OWN: &[Algorithm] = &[&P521Sha512];
    static ALL: LazyLock<Vec<Algorithm>> = LazyLock::new(|| [of_ring().all, OWN].concat());
    static MAPPING: LazyLock<Vec<(SignatureScheme, &[Algorithm])>> =
        LazyLock::new(|| [of_ring().mapping, &[(SignatureScheme::ECDSA_NISTP521_SHA512, OWN)]].concat());
    WebPkiSupportedAlgorithms { all: &ALL, mapping: &MAPPING }
}

fn of_ring() -> WebPkiSupportedAlgorithms {
    #[allow(deprecated, reason = "rustls prefers aws-lc-rs, but polylock uses ring")]
    ring::default_provider().signature_verification_algorithms
}

#[derive(Debug)]
struct P521Sha512;

impl SignatureVerificationAlgorithm for P521Sha512 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify(message, &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_SHA512
    }
}

#[cfg(test)]
mod tests {
    use p521::ecdsa::{SigningKey, signature::Signer};

    use super::*;

    #[test]
    fn a_signature_is_valid_only_for_its_message() {
        let signer = SigningKey::from_slice(&[1; 66]).unwrap();
        let signature: Signature = signer.sign(b"signed");
        let (key, signature) = (signer.verifying_key().to_sec1_point(false), signature.to_der());
        let verify = |message| P521Sha512.verify_signature(key.as_bytes(), message, signature.as_bytes());
        assert!(verify(b"signed").is_ok() && verify(b"forged").is_err());
    }
}
