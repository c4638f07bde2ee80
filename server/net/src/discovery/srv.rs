//! Discovers the initial members from a domain's SRV records. Each record is one member, which uses TLS if the
//! service name ends in `-ssl`. This member finds its own record by its advertised URL.
//!
//! Members are identified by the URLs built from the records, so members that see the same records bootstrap the
//! same cluster. Unlike etcd, this rejects records on which the members would never agree, and keeps members whose
//! address does not resolve yet.

use crate::dns::{Dns, DnsError, Place};
use detcd_member::config::{InitialClusterState, ServerConfig};
use detcd_member::url::{Place as UrlPlace, Url};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use tokio::net::lookup_host;
use tracing::info;

/// Why the records found no cluster.
#[derive(Debug, thiserror::Error)]
pub enum SrvError {
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error(
        "error querying DNS SRV records for {with_tls} and {without_tls}: no records found; create one \
         for each member, with its host and port"
    )]
    None { with_tls: String, without_tls: String },
    #[error("the SRV record of {name} for {host}:{port} is invalid: expected {expected}")]
    Target { name: String, host: String, port: u16, expected: &'static str },
    #[error(
        "SRV records list {address} both with and without TLS: remove it from _etcd-server-ssl._tcp or \
         from _etcd-server._tcp"
    )]
    BothSchemes { address: String },
    #[error("--initial-advertise-peer-urls: cannot resolve {url}: {reason}")]
    Advertised { url: String, reason: io::Error },
    #[error(
        "cannot find local etcd member {name:?} in SRV records: they list {found}, but \
         --initial-advertise-peer-urls is {advertised}; one record must match it, or resolve to the same \
         address and port with the same scheme"
    )]
    NotThere { name: String, found: String, advertised: String },
    #[error(
        "SRV records list {found} for this member, and --initial-advertise-peer-urls is {advertised}: DNS \
         discovery requires one URL and one record per member"
    )]
    SeveralUrls { found: String, advertised: String },
}

/// The configuration with the members that the domain's records name.
pub(super) async fn listed(
    (domain, suffix): (&str, &str),
    dns: &Dns,
    config: &ServerConfig,
) -> Result<ServerConfig, SrvError> {
    let urls = of_service("etcd-server", (domain, suffix), dns).await?;
    info!(discovery_srv = domain, found_cluster = texts(&urls), "got bootstrap from DNS for etcd-server");
    let mut addresses = BTreeSet::new();
    if let Some(twice) = urls.iter().find(|url| !addresses.insert(url.address())) {
        return Err(SrvError::BothSchemes { address: twice.address() });
    }
    members(urls, config).await
}

/// The URLs of a service of a domain, of which there is at least one.
pub(super) async fn of_service(
    service: &str,
    (domain, suffix): (&str, &str),
    dns: &Dns,
) -> Result<BTreeSet<Url>, SrvError> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let [with_tls, without_tls] = ["-ssl", ""].map(|ssl| format!("_{service}{ssl}{suffix}._tcp.{domain}"));
    let (found, found_without) = tokio::join!(dns.places(&with_tls), dns.places(&without_tls));
    let mut urls = urls("https", &with_tls, found?)?;
    urls.append(&mut self::urls("http", &without_tls, found_without?)?);
    match urls.is_empty() {
        true => Err(SrvError::None { with_tls, without_tls }),
        false => Ok(urls),
    }
}

fn urls(scheme: &str, name: &str, places: Vec<Place>) -> Result<BTreeSet<Url>, SrvError> {
    let url = |Place { host, port }: Place| {
        let url = Url::parse(&format!("{scheme}://{host}:{port}"));
        url.map_err(|expected| SrvError::Target { name: name.to_owned(), host, port, expected })
    };
    places.into_iter().map(url).collect()
}

async fn members(urls: BTreeSet<Url>, config: &ServerConfig) -> Result<ServerConfig, SrvError> {
    let advertised = &config.initial_advertise_peer_urls;
    let own = own(&urls, advertised).await?;
    let (name, advertised) = (config.name.clone(), texts(advertised));
    if own.is_empty() {
        return Err(SrvError::NotThere { name, found: texts(&urls), advertised });
    }
    let is_whole = config.initial_cluster_state == InitialClusterState::Existing
        || own.len() == config.initial_advertise_peer_urls.len();
    // Others take each record for a member.
    if !is_whole || own.len() > 1 && own.len() < urls.len() {
        return Err(SrvError::SeveralUrls { found: texts(&own), advertised });
    }
    let others = urls.into_iter().filter(|url| !own.contains(url));
    // Records have no names of members, and each publishes its own when it has started.
    let names = (0..).map(|number: u32| number.to_string()).filter(|other| *other != name);
    let mut initial_cluster: BTreeMap<String, Vec<Url>> = names.zip(others.map(|url| vec![url])).collect();
    initial_cluster.insert(name.clone(), own.clone());
    Ok(ServerConfig { initial_cluster, initial_advertise_peer_urls: own, ..config.clone() })
}

/// Which of the URLs are this member's: those that it advertises, as they are written or else by their addresses.
async fn own(found: &BTreeSet<Url>, advertised: &[Url]) -> Result<Vec<Url>, SrvError> {
    if advertised.iter().all(|url| found.contains(url)) {
        return Ok(advertised.to_vec());
    }
    let mut here = BTreeSet::new();
    for url in advertised {
        let addresses = addresses(url).await;
        let addresses = addresses.map_err(|reason| SrvError::Advertised { url: url.text.clone(), reason })?;
        here.extend(addresses.into_iter().map(|address| (url.is_tls, address)));
    }
    let mut own = Vec::new();
    for url in found {
        // Another member's host may have no address yet.
        let addresses = addresses(url).await.unwrap_or_default();
        if addresses.into_iter().any(|address| here.contains(&(url.is_tls, address))) {
            own.push(url.clone());
        }
    }
    Ok(own)
}

async fn addresses(url: &Url) -> io::Result<Vec<SocketAddr>> {
    match &url.place {
        UrlPlace::Tcp { host, port } => Ok(lookup_host((host.as_str(), *port)).await?.collect()),
        UrlPlace::Socket(_) => Ok(Vec::new()),
    }
}

fn texts<'a>(urls: impl IntoIterator<Item = &'a Url>) -> String {
    urls.into_iter().map(|url| url.text.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_flags::{self as flags, Invocation};
    use detcd_testkit::dns_server::serve;

    /// The initial cluster of a member `m` that advertises these URLs, by these records with TLS and without.
    async fn found(
        with_tls: &'static [(&str, u16)],
        without_tls: &'static [(&str, u16)],
        advertised: &str,
    ) -> Result<String, String> {
        let server = serve(move |name| {
            let records = match name {
                "_etcd-server-ssl-x._tcp.a.example" => with_tls,
                "_etcd-server-x._tcp.a.example" => without_tls,
                other => panic!("{other} is asked for"),
            };
            Some(records.iter().map(|(host, port)| ((*host).to_owned(), *port)).collect())
        });
        let mut dns = Dns::of_system().unwrap();
        dns.servers = vec![server.await];
        let arguments = ["--name=m".to_owned(), format!("--initial-advertise-peer-urls={advertised}")];
        let Ok(Invocation::Run(settings)) = flags::parse(arguments, [], |_| unreachable!("no file is named"))
        else {
            panic!("{advertised}");
        };
        let config =
            listed(("a.example", "x"), &dns, &settings.server).await.map_err(|error| error.to_string())?;
        let (cluster, me) = config.first_cluster().unwrap();
        assert!(cluster.members.contains_key(&me));
        let pairs = config.initial_cluster.iter().map(|(name, urls)| format!("{name}={}", texts(urls)));
        Ok(pairs.collect::<Vec<_>>().join(" "))
    }

    #[tokio::test]
    async fn srv_records_map_to_members_including_self() {
        // Nobody looks for the addresses of these.
        let named = found(&[], &[("a.invalid", 1), ("b.invalid", 1)], "http://b.invalid:1").await;
        assert_eq!(named.as_deref(), Ok("0=http://a.invalid:1 m=http://b.invalid:1"));
        let mixed = found(&[("a.invalid", 1)], &[("b.invalid", 1)], "https://a.invalid:1").await;
        assert_eq!(mixed.as_deref(), Ok("0=http://b.invalid:1 m=https://a.invalid:1"));
        let by_address = found(&[], &[("localhost", 1), ("localhost", 2)], "http://127.0.0.1:2").await;
        assert_eq!(by_address.as_deref(), Ok("0=http://localhost:1 m=http://localhost:2"));
        let alone =
            found(&[], &[("a.invalid", 1), ("b.invalid", 1)], "http://a.invalid:1,http://b.invalid:1").await;
        assert_eq!(alone.as_deref(), Ok("m=http://a.invalid:1, http://b.invalid:1"));
    }

    #[tokio::test]
    async fn unusable_srv_records_are_reported() {
        let a = "http://127.0.0.1:1";
        for (with_tls, without_tls, advertised, expected) in [
            (
                &[][..],
                &[][..],
                a,
                "records for _etcd-server-ssl-x._tcp.a.example and _etcd-server-x._tcp.a.example: no records found",
            ),
            (
                &[],
                &[("localhost", 2)],
                a,
                "cannot find local etcd member \"m\" in SRV records: they list http://localhost:2",
            ),
            (
                &[("localhost", 1)],
                &[],
                a,
                "cannot find local etcd member \"m\" in SRV records: they list https://localhost:1",
            ),
            (&[("a", 1), ("b", 1)], &[("a", 1)], a, "SRV records list a:1 both with and without TLS"),
            (&[], &[("a/b", 1)], a, "the SRV record of _etcd-server-x._tcp.a.example for a/b:1 is invalid"),
            (
                &[],
                &[("a", 1), ("b", 1), ("c", 1)],
                "http://a:1,http://b:1",
                "SRV records list http://a:1, http://b:1 for this member, and",
            ),
            (
                &[],
                &[("localhost", 1)],
                "http://127.0.0.1:1,http://127.0.0.1:2",
                "SRV records list http://localhost:1 for this member, and",
            ),
        ] {
            let error = found(with_tls, without_tls, advertised).await.unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
