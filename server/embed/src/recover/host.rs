//! The real machine of a recovery: its disk, its network, the owner of its files, and the terminal.

use crate::dependencies::{dependencies, dialer, seed};
use crate::founders::{ask, own_urls};
use crate::owner::Owner;
use crate::status_line;
use detcd_engine::cluster::start;
use detcd_engine::membership::InitialCluster;
use detcd_flags::Settings;
use detcd_frontend::peers::serve_repair;
use detcd_member::disk::durable::{create_dirs, parent};
use detcd_member::disk::real::RealDisk;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::member::Deps;
use detcd_member::member::recover::{Host, Outcome, Peer, Progress, Target};
use detcd_member::metrics::Metrics;
use detcd_member::peer::grpc::{Dial, StartingService};
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::tls::Tls;
use detcd_net::{listen, peer_urls};
use futures_util::future::LocalBoxFuture;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A stopped member's machine.
pub struct Machine<'s> {
    pub(super) settings: &'s Settings,
    pub(super) owner: Owner,
    dialer: DialPeers,
}

impl<'s> Machine<'s> {
    pub(crate) fn new(settings: &'s Settings, peer_tls: &Arc<Tls>, owner: Owner) -> Result<Self, String> {
        Ok(Machine { dialer: dialer(settings, peer_tls)?, settings, owner })
    }

    pub(crate) fn target(&self) -> Target {
        let config = &self.settings.server;
        let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
        Target {
            engine: config.engine(),
            data_dir: config.data_dir.clone(),
            wal_dir: config.wal_dir.clone(),
            wal_segment_bytes: SEGMENT_BYTES,
            peer_urls: own_urls(config),
            advertised_urls: config.initial_advertise_peer_urls.clone(),
            other_urls: others.flat_map(|(_, urls)| urls.clone()).collect(),
        }
    }

    fn dependencies(&self, wal_dir: Option<&Path>) -> Result<(Deps, StartingService), Box<dyn Error>> {
        let metrics = Metrics::new();
        let disk = RealDisk::start(Arc::clone(&metrics.disk))?.with_log_dir(wal_dir.map(Path::to_owned));
        let (deps, _, starting) = dependencies(self.settings, Arc::new(disk), metrics, self.dialer.tls())?;
        Ok((deps, starting))
    }
}

impl Host for Machine<'_> {
    fn deps(&self, wal_dir: Option<&Path>) -> Result<Deps, Box<dyn Error>> {
        Ok(self.dependencies(wal_dir)?.0)
    }

    fn listen(&self) -> Outcome<'_, (Deps, LocalBoxFuture<'_, ()>)> {
        Box::pin(async move {
            let urls = &self.settings.server.listen_peer_urls;
            let listeners = listen::bind("listen-peer-urls", urls, self.settings.shares_ports).await?;
            let (deps, starting) = self.dependencies(None)?;
            let serving = async move { serve_repair(&listeners, self.dialer.tls(), starting).await };
            Ok((deps, Box::pin(serving) as _))
        })
    }

    fn probe(&self, url: Url) -> LocalBoxFuture<'_, Peer> {
        Box::pin(async move {
            match ask(&url, &self.dialer).await {
                Ok(start::Peer::Runs { cluster, .. }) => Peer::Runs(cluster),
                Ok(_) => Peer::Empty,
                Err(cause) if url.host().is_none() => Peer::Down(cause),
                Err(cause) => {
                    match timeout(self.dialer.setup_timeout(), TcpStream::connect(url.address())).await {
                        Ok(Ok(_)) => Peer::Unknown(cause),
                        Ok(Err(error)) => Peer::Down(error.to_string()),
                        Err(_) => Peer::Down("timed out".to_owned()),
                    }
                }
            }
        })
    }

    fn registered_urls<'a>(&'a self, cluster: &'a InitialCluster) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let mut config = self.settings.server.clone();
            peer_urls::match_registered(&mut config, cluster).await;
            own_urls(&config)
        })
    }

    fn create_directories(&self) -> Result<(), String> {
        let config = &self.settings.server;
        config.wal_dir.iter().chain([&config.data_dir]).try_for_each(|dir| {
            // Missing parents get the default mode, so that the member's user can pass through them.
            let created = fs::create_dir_all(parent(dir)).and_then(|()| create_dirs(dir));
            created.map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
            self.owner.take(dir, false)
        })
    }

    fn hand_over(&self, staged: &Target) -> Result<(), String> {
        if staged.data_dir.join("member").exists() {
            crate::placeholder::create(&staged.data_dir);
        }
        staged.wal_dir.iter().chain([&staged.data_dir]).try_for_each(|dir| self.owner.take(dir, true))
    }

    fn print(&self, line: &str) {
        println!("{line}");
    }

    fn progress(&self, action: &'static str) -> Progress {
        Box::new(status_line::progress(action))
    }

    fn seed(&self) -> u64 {
        seed()
    }
}
