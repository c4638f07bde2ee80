//! Looks up cipher suites by their Go names, which `--cipher-suites` uses.

use super::TlsError;
use rustls::CipherSuite;
use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs;

/// Suites that etcd accepts and rustls does not implement: RC4, 3DES, CBC, and key exchange without forward secrecy.
const UNSUPPORTED: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// The names that `named` skips.
pub(super) fn unsupported(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).filter(|name| UNSUPPORTED.contains(name)).collect()
}

/// The suites of these names, in their order; all where there are none. Go chooses for TLS 1.3 itself, and so do we: those
/// are always among them.
pub(super) fn named(names: &[String]) -> Result<Vec<SupportedCipherSuite>, TlsError> {
    let all = aws_lc_rs::ALL_CIPHER_SUITES;
    if names.is_empty() {
        return Ok(all.to_vec());
    }
    if unsupported(names).len() == names.len() {
        return Err(TlsError::NoCipherSuite { names: names.join(",") });
    }
    let of_1_3 = all.iter().filter(|suite| suite.tls13().is_some()).copied();
    let mut suites: Vec<SupportedCipherSuite> = of_1_3.collect();
    for name in names {
        match all.iter().find(|suite| is_called(suite.suite(), name)) {
            Some(suite) if suites.contains(suite) => {}
            Some(suite) => suites.push(*suite),
            None if UNSUPPORTED.contains(&name.as_str()) => {}
            None => return Err(TlsError::CipherSuite { name: name.clone() }),
        }
    }
    Ok(suites)
}

/// Go leaves the hash out of the older of the two names that it has for ChaCha20.
fn is_called(suite: CipherSuite, name: &str) -> bool {
    let Some(ours) = suite.as_str() else { return false };
    let go = ours.replacen("TLS13_", "TLS_", 1);
    go == name || go.strip_suffix("_SHA256").is_some_and(|old| old == name && old.ends_with("POLY1305"))
}
