//! Discovers the members of a new cluster when `--initial-cluster` does not list them. Discovery runs once, before
//! anything is written; a member with a data directory uses its stored membership.
//!
//! ```text
//!   --discovery-srv         dns ────── srv ───────┐
//!                                                 ├─ the configuration, with an --initial-cluster
//!   --discovery-endpoints   service ── registry ──┘
//! ```

mod registry;
mod service;
mod srv;

use crate::dns::{Dns, DnsError};
use crate::tls::TlsError;
use detcd_flags::{DiscoveryService, FirstMembers, Settings};
use detcd_member::config::{ConfigError, InitialClusterState, ServerConfig, sorted_texts};
use detcd_member::url::Url;
use registry::RegistryError;
use service::{Service, WAITS};
use srv::SrvError;

/// Why nobody knows who the members are.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The witness is not one of enough members.
    #[error(
        "--initial-cluster-witness={0}: --initial-cluster must list a member of that name, and at least two others"
    )]
    Witness(String),
    /// The member would bootstrap a second cluster.
    #[error(
        "--auto-rejoin needs the other members in --initial-cluster; list them, or omit the flag to bootstrap a single member"
    )]
    NobodyToRejoin,
    #[error(
        "discovery URL should not be set when joining existing initial cluster: use --initial-cluster \
         instead of --discovery-endpoints, or bootstrap a new cluster with --initial-cluster-state=new"
    )]
    Existing,
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("error setting up initial cluster: {0}")]
    Dns(#[from] DnsError),
    #[error("error setting up initial cluster: {0}")]
    Srv(#[from] SrvError),
    #[error("discovery service: {0}")]
    Tls(#[from] TlsError),
    #[error("failed to join discovery cluster ({0})")]
    Registry(#[from] RegistryError),
}

/// Whether a member without a data directory could start by these settings, as far as they say it themselves.
pub fn check(settings: &Settings) -> Result<(), DiscoveryError> {
    let is_registered = matches!(settings.first_members, FirstMembers::Registered(_));
    if is_registered && settings.server.initial_cluster_state == InitialClusterState::Existing {
        return Err(DiscoveryError::Existing);
    }
    settings.server.check_first_start()?;
    if matches!(settings.first_members, FirstMembers::Listed) {
        check_members(settings, &settings.server)
    } else {
        Ok(())
    }
}

/// Checks the flags that depend on the first members.
fn check_members(settings: &Settings, config: &ServerConfig) -> Result<(), DiscoveryError> {
    let members = &config.initial_cluster;
    match &settings.initial_witness {
        Some(name) if !members.contains_key(name) || members.len() < 3 => {
            Err(DiscoveryError::Witness(name.clone()))
        }
        _ if settings.rejoins && members.len() < 2 => Err(DiscoveryError::NobodyToRejoin),
        _ => Ok(()),
    }
}

/// The configuration with all first members in it.
pub async fn listed(settings: &Settings) -> Result<ServerConfig, DiscoveryError> {
    check(settings)?;
    let config = &settings.server;
    let config = match &settings.first_members {
        FirstMembers::Listed => config.clone(),
        FirstMembers::InDns { domain, suffix } => {
            srv::listed((domain, suffix), &Dns::of_system()?, config).await?
        }
        FirstMembers::Registered(service) => registered(service, config).await?,
    };
    check_members(settings, &config)?;
    Ok(config)
}

/// Where the members of a domain's cluster serve clients, by its records.
pub async fn client_urls(domain: &str, suffix: &str) -> Result<Vec<Url>, DiscoveryError> {
    let urls = srv::of_service("etcd-client", (domain, suffix), &Dns::of_system()?).await?;
    Ok(urls.into_iter().collect())
}

/// The token is the cluster's too, in place of `--initial-cluster-token`.
async fn registered(
    settings: &DiscoveryService,
    config: &ServerConfig,
) -> Result<ServerConfig, DiscoveryError> {
    let initial_cluster_token = String::from_utf8_lossy(settings.token.expose()).into_owned();
    let config = ServerConfig { initial_cluster_token, ..config.clone() };
    let (_, me) = config.first_cluster()?;
    let urls = sorted_texts(&config.initial_advertise_peer_urls);
    let service = Service::new(settings, WAITS)?;
    let own = (config.name.as_str(), urls.as_slice());
    let initial_cluster = registry::join(&service, &config.initial_cluster_token, me, own).await?;
    Ok(ServerConfig { initial_cluster, ..config })
}

#[cfg(test)]
mod tests {
    use detcd_flags::{self as flags, Invocation};

    /// The expected IDs were reported by an etcd 3.7.1 member that had found these peers through a discovery
    /// service.
    #[test]
    fn member_and_cluster_ids_match_etcd() {
        let pair =
            |name: u32| format!("m{name}=http://127.0.0.1:3238{name},m{name}=http://localhost:3238{name}");
        let arguments = [
            "--name=m2".to_owned(),
            "--initial-advertise-peer-urls=http://127.0.0.1:32382,http://localhost:32382".to_owned(),
            "--initial-cluster-token=mix/ed//1/".to_owned(),
            format!("--initial-cluster={},{},{}", pair(1), pair(2), pair(3)),
        ];
        let Ok(Invocation::Run(settings)) = flags::parse(arguments, [], |_| unreachable!("no file is named"))
        else {
            panic!("flags");
        };
        let (cluster, me) = settings.server.first_cluster().unwrap();
        assert_eq!(
            (cluster.id.to_string(), me.to_string()),
            ("3c0b1e2651b8e91c".into(), "ee7e28d5c3ddc465".into())
        );
    }
}
