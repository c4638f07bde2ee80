//! The members of `--initial-cluster`: the cluster that they would found, and what each says of the one that it runs.

use detcd_engine::cluster::start::{self, Peer};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{self, InitialCluster, member_id};
use detcd_member::config::{ServerConfig, sorted_texts};
use detcd_member::peer::grpc::Dial;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::members::peer_at;
use std::error::Error;
use tokio::time::timeout;

pub(crate) fn first_cluster(
    config: &ServerConfig,
    witness: Option<&str>,
) -> Result<(InitialCluster, MemberId), Box<dyn Error>> {
    let (cluster, me) = config.first_cluster()?;
    let Some(name) = witness else { return Ok((cluster, me)) };
    let witness = member_id(&sorted_texts(&config.initial_cluster[name]), &config.initial_cluster_token);
    Ok((cluster.with_witness(witness), if me == witness { me.to_witness() } else { me }))
}

pub(crate) fn own_urls(config: &ServerConfig) -> Vec<String> {
    config.initial_cluster.get(&config.name).map(|urls| sorted_texts(urls)).unwrap_or_default()
}

/// The member that a cluster has at this member's peer URLs.
pub(crate) fn place_in<'a>(
    cluster: &'a InitialCluster,
    config: &ServerConfig,
) -> Option<&'a membership::Member> {
    start::member_at(cluster, &own_urls(config))
}

pub(crate) async fn ask(url: &Url, dialer: &DialPeers) -> Result<Peer, String> {
    let response = timeout(dialer.setup_timeout(), peer_at(url.clone(), dialer)).await;
    response
        .map_err(|_| format!("no response within {:?}", dialer.setup_timeout()))?
        .map_err(|error| error.to_string())
}
