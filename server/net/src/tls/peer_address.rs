//! etcd's check that a peer connects from an address that its certificate names.

use super::x509;
use crate::dns::{Dns, names_in_hosts_file};
use futures_util::FutureExt;
use futures_util::future::select_ok;
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;

/// Accepts a certificate without DNS or IP SANs, or one with a SAN that matches `remote` directly, by forward lookup or by
/// reverse lookup. A wildcard can only match by reverse lookup.
pub async fn check_address(leaf: &CertificateDer<'_>, remote: IpAddr) -> Result<(), String> {
    let leaf = x509::parse(leaf)?;
    let names: Vec<&str> = x509::dns_names(&leaf).collect();
    let addresses: Vec<IpAddr> = x509::ip_addresses(&leaf).collect();
    if addresses.contains(&remote) || addresses.is_empty() && names.is_empty() {
        return Ok(());
    }
    if names.is_empty() {
        let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {remote}", addresses.join(", ")));
    }
    // Concurrently, so that a resolver that ignores one kind of query does not use up the handshake timeout.
    match select_ok([reverse(&names, remote).boxed(), forward(&names, remote).boxed()]).await {
        Ok(_) => Ok(()),
        Err(()) => Err(format!("tls: \"{remote}\" does not match any of DNSNames {names:?}")),
    }
}

async fn forward(names: &[&str], remote: IpAddr) -> Result<(), ()> {
    for name in names.iter().filter(|name| !name.starts_with("*.")) {
        let found = tokio::net::lookup_host((*name, 0)).await;
        if found.is_ok_and(|mut found| found.any(|address| address.ip().to_canonical() == remote)) {
            return Ok(());
        }
    }
    Err(())
}

async fn reverse(names: &[&str], remote: IpAddr) -> Result<(), ()> {
    let mut hosts = names_in_hosts_file(remote);
    if hosts.is_empty() {
        hosts = Dns::of_system().map_err(drop)?.names_of(remote).await.map_err(drop)?;
    }
    // Unlike in host name verification, etcd lets the wildcard match several labels here.
    let covers = |name: &str, host: &str| {
        if name.starts_with("*.") { host.ends_with(&name[1..]) } else { name == host }
    };
    hosts
        .iter()
        .any(|host| names.iter().any(|name| covers(name, host.trim_end_matches('.'))))
        .then_some(())
        .ok_or(())
}
