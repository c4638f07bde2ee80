//! The flags that say how to reach a cluster.

use crate::client::Settings;
use clap::ArgMatches;
use detcd_flags::{KeyPair, TlsSettings};
use detcd_member::url::Url;
use std::path::PathBuf;

/// `side` is `from` or `to`.
pub(crate) fn cluster_settings(
    matches: &ArgMatches,
    side: &str,
    default_user: Option<String>,
) -> Result<Settings, String> {
    let value = |suffix: &str| matches.get_one::<String>(&format!("{side}{suffix}")).cloned();
    let urls = value("").expect("the flag is required");
    let urls = urls.split(',').map(Url::parse).collect::<Result<Vec<Url>, _>>();
    let urls = urls.map_err(|problem| format!("--{side}: {problem}"))?;
    let user = value("-user").or(default_user).map(|user| {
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
    let tls = TlsSettings {
        client_certificate,
        trusts_system: ca.is_none(),
        trusted_ca: ca,
        ..TlsSettings::default()
    };
    Ok(Settings { user: user.transpose()?, is_long_running: true, ..Settings::new(urls, tls) })
}
