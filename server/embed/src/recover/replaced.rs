//! `--auto-rejoin` for a directory whose member was replaced, as when its machine once started without the volume.

use super::swap::Swap;
use crate::bootstrap::{ask, others, own_urls, rejoined_cluster};
use crate::dependencies::seed;
use crate::owner::Owner;
use crate::restore::found;
use detcd_engine::cluster::start;
use detcd_engine::ids::MemberId;
use detcd_engine::state::State;
use detcd_flags::Settings;
use detcd_member::config::ServerConfig;
use detcd_member::member::{Deps, offline};
use detcd_net::dial::DialPeers;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::error::Error;
use std::future::ready;
use tracing::{info, warn};

pub(crate) async fn has_successor(removed: MemberId, config: &ServerConfig, dialer: &DialPeers) -> bool {
    let (own, others) = (own_urls(config), others(config));
    let responses = FuturesUnordered::from_iter(others.iter().map(|url| ask(url, dialer)));
    responses.any(|peer| ready(peer.is_ok_and(|peer| start::has_successor(removed, &own, &peer)))).await
}

/// Does nothing for any other directory. The old one stays in place until the cluster has granted a new ID.
pub(crate) async fn rejoin(
    settings: &Settings,
    deps: &Deps,
    dialer: &DialPeers,
) -> Result<(), Box<dyn Error>> {
    let config = &settings.server;
    if !settings.rejoins || settings.is_survivor || !config.data_dir.join("member/removed").exists() {
        return Ok(());
    }
    let Some(removed) = offline::member_of(&*deps.disk, &config.data_dir).await else { return Ok(()) };
    if !has_successor(removed, config, dialer).await {
        return Ok(());
    }
    info!(member = %removed, "the data directory belongs to a replaced member; asking for a new place (--auto-rejoin)");
    let swap = Swap::begin(config)?;
    let (cluster, me) = rejoined_cluster(config, deps, seed()).await;
    let state = State::joining(&cluster);
    found(&swap.staged, (cluster, me), (state, None), seed()).await?;
    let kept = swap.commit(Owner::of([&config.data_dir]))?.unwrap_or_default();
    warn!(moved_to = %kept.display(), "set aside the replaced member's data; delete it once the cluster is healthy");
    Ok(())
}
