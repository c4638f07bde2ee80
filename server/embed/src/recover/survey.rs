//! Asks the other members, at their peer URLs, which cluster they run.

use crate::founders::ask;
use detcd_engine::cluster::start;
use detcd_engine::membership::InitialCluster;
use detcd_member::peer::grpc::Dial;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::fmt;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) enum Peer {
    Runs(InitialCluster),
    /// It waits with an empty data directory.
    Empty,
    /// It accepts connections but sends no member list, so it may be running.
    Unknown(String),
    Down(String),
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Runs(cluster) => write!(f, "runs cluster {}", cluster.id),
            Peer::Empty => write!(f, "is running without data"),
            Peer::Unknown(cause) => write!(f, "accepts connections, but sends no member list: {cause}"),
            Peer::Down(cause) => write!(f, "is unreachable: {cause}"),
        }
    }
}

pub(super) struct Survey(Vec<(Url, Peer)>);

impl Survey {
    pub(super) async fn take(urls: BTreeSet<Url>, dialer: &DialPeers) -> Survey {
        Survey(join_all(urls.into_iter().map(async |url| (url.clone(), probe(&url, dialer).await))).await)
    }

    /// The membership as each running member knows it.
    pub(super) fn clusters(&self) -> Vec<&InitialCluster> {
        self.0
            .iter()
            .filter_map(|(_, peer)| if let Peer::Runs(cluster) = peer { Some(cluster) } else { None })
            .collect()
    }

    pub(super) fn may_be_running(&self) -> bool {
        self.0.iter().any(|(_, peer)| matches!(peer, Peer::Runs(_) | Peer::Unknown(_)))
    }

    pub(super) fn print(&self) {
        self.0.iter().for_each(|(url, peer)| println!("Peer {url} {peer}."));
    }
}

async fn probe(url: &Url, dialer: &DialPeers) -> Peer {
    match ask(url, dialer).await {
        Ok(start::Peer::Runs { cluster, .. }) => Peer::Runs(cluster),
        Ok(_) => Peer::Empty,
        Err(cause) if url.host().is_none() => Peer::Down(cause),
        Err(cause) => match timeout(dialer.setup_timeout(), TcpStream::connect(url.address())).await {
            Ok(Ok(_)) => Peer::Unknown(cause),
            Ok(Err(error)) => Peer::Down(error.to_string()),
            Err(_) => Peer::Down("timed out".to_owned()),
        },
    }
}
