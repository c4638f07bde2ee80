//! Certificate and handshake signatures, verified against a bare public key because rustls' helpers reject X.509 v1.

use super::der::elements;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{SignatureVerificationAlgorithm, alg_id};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, OnceLock};
use x509_parser::asn1_rs::Tag;
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::prelude::{AlgorithmIdentifier, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::PublicKey;
use x509_validator::{CryptoError, SignatureVerifier, rsa_pss_digest_bits};

/// Bounds the CPU time of path building, which is otherwise exponential in the number of presented certificates.
const CHECKS_MAX: usize = 100;

/// Formatting an OID takes quadratic time. Those of real algorithms and curves have about ten bytes.
const NAMED_OID_BYTES_MAX: usize = 32;

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms);

/// Verifies the signatures for one presented chain.
#[derive(Debug, Default)]
pub(super) struct PathSignatures {
    checks: AtomicUsize,
    unsupported: OnceLock<String>,
}

impl PathSignatures {
    /// Why a signature could not be checked, if that happened. The validator discards this cause.
    pub(super) fn unsupported(&self) -> Option<String> {
        self.unsupported.get().cloned()
    }

    /// The error to report if a check was skipped because of `CHECKS_MAX`.
    pub(super) fn exceeded_limit(&self) -> Option<String> {
        (self.checks.load(Ordering::Relaxed) > CHECKS_MAX)
            .then(|| format!("x509: the chain needs more than {CHECKS_MAX} signature checks"))
    }

    pub(super) fn is_signed_by(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> bool {
        let (message, signature) =
            (certificate.tbs_certificate.as_ref(), certificate.signature_value.as_ref());
        self.verify_signature(&certificate.signature_algorithm, issuer.public_key(), message, signature)
            .is_ok()
    }

    fn reject(&self, cause: String) -> CryptoError {
        self.unsupported.get_or_init(|| cause);
        CryptoError::VerificationFailed
    }
}

impl SignatureVerifier for PathSignatures {
    fn verify_signature(
        &self,
        algorithm: &AlgorithmIdentifier<'_>,
        key: &SubjectPublicKeyInfo<'_>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), CryptoError> {
        if self.checks.fetch_add(1, Ordering::Relaxed) >= CHECKS_MAX {
            return Err(CryptoError::VerificationFailed);
        }
        check_key(key).map_err(|cause| self.reject(format!("x509: issuer: {cause}")))?;
        let candidates: Vec<_> =
            ALGORITHMS.all.iter().copied().filter(|known| implements(*known, algorithm)).collect();
        if candidates.is_empty() {
            let name = name_of(algorithm);
            return Err(
                self.reject(format!("x509: insecure or unsupported algorithm {name}; reissue with SHA-256"))
            );
        }
        is_signed(&candidates, key, message, signature).then_some(()).ok_or(CryptoError::VerificationFailed)
    }
}

fn implements(known: &dyn SignatureVerificationAlgorithm, algorithm: &AlgorithmIdentifier<'_>) -> bool {
    let id = known.signature_alg_id();
    let fields = elements(&id).expect("the provider's identifiers are DER");
    // Only RSA-PSS has parameters. The provider fixes its mask and salt by the digest, as Go does.
    fields[0].data == algorithm.algorithm.as_bytes()
        && rsa_pss_digest_bits(fields.get(1)) == rsa_pss_digest_bits(algorithm.parameters())
}

fn is_signed(
    candidates: &[&dyn SignatureVerificationAlgorithm],
    key: &SubjectPublicKeyInfo<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let algorithm = candidates.iter().find(|known| key_type(key) == Some(&known.public_key_alg_id()));
    algorithm
        .is_some_and(|known| known.verify_signature(&key.subject_public_key.data, message, signature).is_ok())
}

/// The encoded algorithm and curve.
fn key_type<'a>(key: &SubjectPublicKeyInfo<'a>) -> Option<&'a [u8]> {
    Some(elements(elements(key.raw)?.first()?.data)?.first()?.data)
}

fn name_of(algorithm: &AlgorithmIdentifier<'_>) -> String {
    // `as_oid` accepts any tag.
    let curve = algorithm.parameters().filter(|parameters| parameters.tag() == Tag::Oid);
    let curve = curve.and_then(|curve| curve.as_oid().ok());
    let oid = curve.as_ref().unwrap_or(&algorithm.algorithm);
    if oid.as_bytes().len() > NAMED_OID_BYTES_MAX {
        return "unknown".to_owned();
    }
    oid2sn(oid, oid_registry()).map_or_else(|_| oid.to_string(), str::to_owned)
}

/// Rejects weak keys, and types that the provider supports but Go does not.
pub(crate) fn check_key(key: &SubjectPublicKeyInfo<'_>) -> Result<(), String> {
    let is = |id: alg_id::AlgorithmIdentifier| key_type(key) == Some(&id);
    let found = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if is(alg_id::RSA_ENCRYPTION) => {
            match x509_parser::num_bigint::BigUint::from_bytes_be(rsa.modulus).bits() {
                2048..=8192 => return Ok(()),
                bits => format!("RSA {bits}"),
            }
        }
        Ok(PublicKey::EC(point)) if !point.data().starts_with(&[4]) => "compressed EC".to_owned(),
        _ if [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521, alg_id::ED25519]
            .into_iter()
            .any(is) =>
        {
            return Ok(());
        }
        _ => name_of(&key.algorithm),
    };
    Err(format!("{found} keys are not supported; use RSA 2048 to 8192, P-256, P-384, P-521 or Ed25519"))
}

pub(crate) fn schemes() -> Vec<SignatureScheme> {
    ALGORITHMS.supported_schemes()
}

pub(crate) fn verify_tls12(
    message: &[u8],
    key: &SubjectPublicKeyInfo<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    match ALGORITHMS.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme) {
        Some((_, candidates)) if is_signed(candidates, key, message, signed.signature()) => {
            Ok(HandshakeSignatureValid::assertion())
        }
        _ => Err(CertificateError::BadSignature.into()),
    }
}

pub(crate) fn verify_tls13(
    message: &[u8],
    key: &SubjectPublicKeyInfo<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &key.raw.into(), signed, &ALGORITHMS)
}
