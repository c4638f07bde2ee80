//! Extracts a certificate's common name (CN). As in Go, the last one wins.

use super::TlsError;
use super::files::certificates;
use super::x509;
use detcd_member::peer::WITNESS_NAME;
use rustls::pki_types::CertificateDer;
use std::path::Path;

/// `None` where it has none.
pub fn common_name(leaf: &CertificateDer<'_>) -> Option<String> {
    x509::common_name(&x509::parse(leaf).ok()?)
}

/// Of the certificate that a file begins with.
pub fn common_name_in(path: &Path) -> Result<Option<String>, TlsError> {
    Ok(certificates(path)?.first().and_then(common_name))
}

/// The common name, and the DNS and IP SANs.
pub(super) fn all_names(leaf: &CertificateDer<'_>) -> Vec<String> {
    let Ok(leaf) = x509::parse(leaf) else { return Vec::new() };
    let hosts = x509::dns_names(&leaf).map(str::to_owned);
    let addresses = x509::ip_addresses(&leaf).map(|address| address.to_string());
    x509::common_name(&leaf).into_iter().chain(hosts).chain(addresses).collect()
}

pub(crate) fn is_of_witness(leaf: &CertificateDer<'_>) -> bool {
    all_names(leaf).iter().any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(WITNESS_NAME))
}
