//! `--auto-rejoin` for a directory whose member was replaced, as when its machine once started without the volume.

use super::swap::Swap;
use crate::dependencies::seed;
use crate::owner::Owner;
use crate::restore::found;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::state::State;
use detcd_member::config::ServerConfig;
use std::error::Error;
use tracing::warn;

/// Sets the old member's data aside, and creates the directory of one that joins with this ID.
pub(crate) async fn replace_directory(
    config: &ServerConfig,
    cluster: InitialCluster,
    me: MemberId,
) -> Result<(), Box<dyn Error>> {
    let (swap, state) = (Swap::begin(config)?, State::joining(&cluster));
    found(&swap.staged, (cluster, me), (state, None), seed()).await?;
    match swap.commit(Owner::of([&config.data_dir]))? {
        Some(kept) => {
            warn!(moved_to = %kept.display(), "set aside the replaced member's data; keep it until you know that the cluster lacks none");
        }
        None => warn!("--wal-dir is not empty; keeping its files, and writing the new WAL to a subdirectory"),
    }
    Ok(())
}
