//! Errors in the TLS configuration.

use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {path}: {reason}: a PEM file with {expected} is expected")]
    File { path: PathBuf, expected: &'static str, reason: String },
    #[error(
        "private key does not match public key: the key in {key} is not the key of the certificate in {certificate}"
    )]
    KeyMismatch { certificate: PathBuf, key: PathBuf },
    #[error("certificate {certificate} and key {key} cannot be used: {reason}")]
    Pair { certificate: PathBuf, key: PathBuf, reason: String },
    #[error("unexpected TLS cipher suite {name:?}")]
    CipherSuite { name: String },
    #[error(
        "--cipher-suites: none of {names} is supported; add an ECDHE suite with AES-GCM or ChaCha20-Poly1305"
    )]
    NoCipherSuite { names: String },
    #[error("certificates cannot be verified: the system has no trusted roots; specify a trusted CA file")]
    NoRoots,
    #[error("the TLS versions and cipher suites are incompatible: {0}")]
    Versions(rustls::Error),
}
