//! Compares peer URLs after name resolution, as etcd does: `--initial-cluster` may use a short name for an advertised FQDN.
//!
//! Equivalent URLs are rewritten to one spelling here, so that the library can compare them as text.

use detcd_engine::membership::InitialCluster;
use detcd_member::config::{InitialClusterState, ServerConfig, sorted_texts};
use detcd_member::url::{Place, Url};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// How long a start waits for a name to resolve. Kubernetes publishes a pod's name after it starts the pod.
pub const RESOLVE_MAX: Duration = Duration::from_secs(30);

/// Replaces the advertised URLs with this member's entry in `--initial-cluster`, from which its ID is derived.
pub async fn match_advertised(config: &mut ServerConfig, patience: Duration) {
    if config.initial_cluster_state == InitialClusterState::New
        && let Some(listed) = config.initial_cluster.get(&config.name)
        && are_equivalent(listed, &config.initial_advertise_peer_urls, Instant::now() + patience).await
    {
        config.initial_advertise_peer_urls.clone_from(listed);
    }
}

/// Replaces entries of `--initial-cluster` with the URLs that a running cluster has registered.
pub async fn match_registered(config: &mut ServerConfig, cluster: &InitialCluster) {
    let deadline = Instant::now() + RESOLVE_MAX;
    let parse = |texts: &[String]| texts.iter().filter_map(|text| Url::parse(text).ok()).collect();
    let mut registered: Vec<Vec<Url>> =
        cluster.members.values().map(|member| parse(&member.peer_urls)).collect();
    // Exact matches come first, because the name of a member that is down may not resolve.
    let mut unmatched = Vec::new();
    for listed in config.initial_cluster.values_mut() {
        match registered.iter().position(|urls| sorted_texts(urls) == sorted_texts(listed)) {
            Some(position) => drop(registered.remove(position)),
            None => unmatched.push(listed),
        }
    }
    for listed in unmatched {
        for position in 0..registered.len() {
            if are_equivalent(listed, &registered[position], deadline).await {
                *listed = registered.remove(position);
                break;
            }
        }
    }
}

async fn are_equivalent(one: &[Url], other: &[Url], deadline: Instant) -> bool {
    one.len() == other.len() && covers(one, other, deadline).await && covers(other, one, deadline).await
}

/// Whether each of `urls` shares its scheme, its port and an address with one of `candidates`.
async fn covers(candidates: &[Url], urls: &[Url], deadline: Instant) -> bool {
    let service = |url: &Url| match url.place {
        Place::Tcp { port, .. } => Some((url.is_tls, port)),
        Place::Socket(_) => None,
    };
    for url in urls.iter().filter(|url| !candidates.contains(url)) {
        let mut addresses = BTreeSet::new();
        for candidate in
            candidates.iter().filter(|candidate| service(url).is_some() && service(candidate) == service(url))
        {
            addresses.extend(resolve(candidate, deadline).await);
        }
        if addresses.is_empty() || resolve(url, deadline).await.is_disjoint(&addresses) {
            return false;
        }
    }
    true
}

async fn resolve(url: &Url, deadline: Instant) -> BTreeSet<SocketAddr> {
    loop {
        match tokio::net::lookup_host(url.address()).await {
            Ok(addresses) => return addresses.collect(),
            Err(error) => warn!(%url, %error, "failed to resolve URL Host"),
        }
        if Instant::now() >= deadline {
            return BTreeSet::new();
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn urls_may_differ_only_in_host_spelling() {
        let urls = |list: &str| list.split(',').map(|text| Url::parse(text).unwrap()).collect::<Vec<_>>();
        for (other, expected) in [
            ("unix://a,http://localhost:1", true),
            ("unix://b,http://localhost:1", false),
            ("unix://a,http://localhost:2", false),
            ("unix://a,https://localhost:1", false),
            ("unix://a,http://127.0.0.2:1", false),
            ("http://localhost:1,http://127.0.0.1:1", false),
            ("http://localhost:1", false),
        ] {
            let found =
                are_equivalent(&urls("http://127.0.0.1:1,unix://a"), &urls(other), Instant::now()).await;
            assert_eq!(found, expected, "{other}");
        }
    }
}
