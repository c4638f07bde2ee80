//! TLS settings for the gRPC proxy's client listener.

use super::flags::VERSIONS;
use crate::ctl::args::Given;
use crate::ctl::failure::Failure;
use crate::ctl::proxy_setup;
use detcd_flags::{KeyPair, TlsSettings, Versions};
use detcd_net::tls::self_signed;
use std::path::Path;

/// `None` where clients come without.
pub(super) fn for_clients(given: &Given) -> Result<Option<TlsSettings>, Failure> {
    let [certificate, key, ca, revoked] =
        ["cert-file", "key-file", "trusted-ca-file", "client-crl-file"].map(|flag| given.text(flag));
    let versions = versions(given)?;
    let certificate = match (certificate.is_empty(), key.is_empty()) {
        (false, false) => KeyPair { certificate: certificate.into(), key: key.into() },
        (true, true) if ca.is_empty() && !given.is_on("auto-tls") => return Ok(None),
        (true, true) if ca.is_empty() => {
            let dir = Path::new(&given.text("data-dir")).join("fixtures").join("proxy");
            let hosts = proxy_setup::listen(given, true)?.host().map(str::to_owned).into_iter().collect();
            let years = u32::try_from(given.number("self-signed-cert-validity")).unwrap_or(u32::MAX);
            self_signed(&dir, hosts, years).map_err(|error| Failure::error(error.to_string()))?
        }
        _ => {
            let text = format!("KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]");
            return Err(Failure::error(text));
        }
    };
    Ok(Some(TlsSettings {
        certificate: Some(certificate),
        trusted_ca: (!ca.is_empty()).then(|| ca.into()),
        revoked: (!revoked.is_empty()).then(|| revoked.into()),
        versions,
        cipher_suites: given.list("listen-cipher-suites"),
        ..TlsSettings::default()
    }))
}

fn versions(given: &Given) -> Result<Versions, Failure> {
    let [min, max] = ["tls-min-version", "tls-max-version"].map(|flag| {
        let text = given.text(flag);
        match text.is_empty() || VERSIONS.contains(&text.as_str()) {
            true => Ok(text),
            false => Err(Failure::error(format!(
                "{flag} is invalid: unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
            ))),
        }
    });
    match (min?.as_str(), max?.as_str()) {
        ("TLS1.3", "TLS1.2") => {
            Err(Failure::error("min version (TLS1.3) is greater than max version (TLS1.2)"))
        }
        ("TLS1.3", _) if !given.list("listen-cipher-suites").is_empty() => {
            Err(Failure::error("cipher suites cannot be configured when only TLS1.3 is enabled"))
        }
        ("TLS1.3", _) => Ok(Versions::Tls13),
        (_, "TLS1.2") => Ok(Versions::Tls12),
        _ => Ok(Versions::All),
    }
}
