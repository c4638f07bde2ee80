//! The flags and variables that say how to reach a cluster (docs/ctl.md#connection-settings).

use crate::client::Settings;
use crate::ctl::variables::{self, ENDPOINTS, Variables, addresses};
use clap::ArgMatches;
use detcd_flags::KeyPair;
use std::path::PathBuf;

/// `side` is `from` or `to`. Its flags override the `ETCDCTL_*` variables.
pub(crate) fn cluster_settings(
    matches: &ArgMatches,
    side: &str,
    variables: &Variables,
) -> Result<Settings, String> {
    let value = |suffix: &str| matches.get_one::<String>(&format!("{side}{suffix}")).cloned();
    let variable = |wanted: &str| {
        variables
            .iter()
            .find(|(name, _)| name == wanted)
            .map(|(_, value)| String::from_utf8_lossy(value).into_owned())
    };
    let user =
        value("-user").or_else(|| variable(&format!("DETCD_{}_USER", side.to_uppercase()))).map(|user| {
            let parts = user.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()));
            // Not a clap value parser, whose error would echo what may be a password.
            parts.ok_or_else(|| format!("--{side}-user: expected NAME:PASSWORD"))
        });
    let [ca, certificate, key] = ["-cacert", "-cert", "-key"].map(|suffix| value(suffix).map(PathBuf::from));
    let client_certificate = match (certificate, key) {
        (Some(certificate), Some(key)) => Some(KeyPair { certificate, key }),
        (None, None) => None,
        _ => return Err(format!("--{side}-cert and --{side}-key must be used together")),
    };
    // One cluster's credentials are never sent to another.
    let is_described = match (value(""), variable(ENDPOINTS)) {
        (None, _) => true,
        (Some(given), Some(known)) => {
            addresses(&given).iter().all(|address| addresses(&known).contains(address))
        }
        (Some(_), None) => matches.try_contains_id("to").is_err(),
    };
    let applies = |name: &str| match name.strip_prefix("ETCDCTL_").unwrap_or_default() {
        "ENDPOINTS" | "DISCOVERY_SRV" | "DISCOVERY_SRV_NAME" | "INSECURE_DISCOVERY" => value("").is_none(),
        "CACERT" | "INSECURE_SKIP_TLS_VERIFY" | "INSECURE_TRANSPORT" => ca.is_none(),
        "CERT" | "KEY" => client_certificate.is_none(),
        "USER" | "PASSWORD" | "AUTH_JWT_TOKEN" => user.is_none() && client_certificate.is_none(),
        _ => false,
    };
    let mut shared: Variables =
        variables.iter().filter(|(name, _)| is_described && applies(name)).cloned().collect();
    match value("") {
        Some(urls) if urls.is_empty() => return Err(format!("--{side} is empty")),
        urls => shared.extend(urls.map(|urls| (ENDPOINTS.to_owned(), urls.into()))),
    }
    if (ca.is_some() || client_certificate.is_some()) && shared.iter().any(|(name, _)| name == ENDPOINTS) {
        // As in `detcd ctl`, a TLS file selects TLS for endpoints without a scheme.
        shared.push(("ETCDCTL_INSECURE_TRANSPORT".to_owned(), "false".into()));
    }
    let Settings { urls, mut tls, server_name, user: shared_user, token, .. } =
        variables::connection(&shared).map_err(|problem| format!("--{side}: {problem}"))?;
    tls.trusts_system &= ca.is_none();
    tls.trusted_ca = ca.or(tls.trusted_ca);
    tls.client_certificate = client_certificate.or(tls.client_certificate);
    let (is_auth_optional, user) = (shared_user.is_some(), user.transpose()?.or(shared_user));
    Ok(Settings {
        server_name,
        user,
        token,
        is_auth_optional,
        is_long_running: true,
        ..Settings::new(urls, tls)
    })
}
