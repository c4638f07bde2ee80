//! Handles the member that a start without settings leaves behind, as after installing the Debian package.
//!
//! A data directory overrides the bootstrap flags. Machines that are then configured as one cluster would each go on serving
//! their own.

use super::host::Machine;
use crate::owner::Owner;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::member_id;
use detcd_flags::{FirstMembers, Settings};
use detcd_member::disk::Disk;
use detcd_member::member::offline::{self, Summary};
use detcd_member::member::recover::{Host, swap};
use detcd_net::tls::Tls;
use std::error::Error;
use std::sync::Arc;

pub(super) const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// Whether this is the ID of a member without settings, and the settings are those of another.
fn may_be_leftover(settings: &Settings, member: MemberId) -> bool {
    let config = &settings.server;
    let has_others =
        config.initial_cluster.len() > 1 || !matches!(settings.first_members, FirstMembers::Listed);
    member == member_id(&[DEFAULT_PEER_URL.to_owned()], "etcd-cluster")
        && (has_others || settings.is_strict_bootstrap)
        && !settings.is_survivor
        && config.initial_advertise_peer_urls.iter().all(|url| url.text != DEFAULT_PEER_URL)
}

/// A default member that has been moved or given peers is in use as a cluster.
pub(super) fn is_leftover(settings: &Settings, found: &Summary) -> bool {
    may_be_leftover(settings, found.member)
        && found.cluster.members.values().all(|member| member.peer_urls == [DEFAULT_PEER_URL])
}

pub(super) fn conflict(settings: &Settings, found: &Summary) -> String {
    let dir = settings.server.data_dir.display();
    format!(
        "data directory {dir} holds a standalone member that clients have written to (revision {}), but the configuration \
         describes another cluster; move {dir}/member away to start without that data, or see \
         docs/disaster-recovery.md#split-cluster",
        found.revision
    )
}

/// Sets an unused leftover aside. One with data starts as in etcd, unless `--strict-bootstrap` expects other members.
pub(crate) async fn make_way(
    settings: &Settings,
    disk: &dyn Disk,
    peer_tls: &Arc<Tls>,
) -> Result<(), Box<dyn Error>> {
    let config = &settings.server;
    if !offline::member_of(disk, &config.data_dir)
        .await
        .is_some_and(|member| may_be_leftover(settings, member))
    {
        return Ok(());
    }
    let machine = Machine::new(settings, peer_tls, Owner::of([&config.data_dir]))?;
    // The start reports or repairs what cannot be read.
    let found = offline::inspect(&machine.target(), &machine.deps(config.wal_dir.as_deref())?).await.ok();
    match found.filter(|found| is_leftover(settings, found)) {
        Some(found) if found.is_unused => {
            let kept =
                swap::replace(&machine, &machine.target(), async |_| Ok(())).await?.1.unwrap_or_default();
            tracing::warn!(moved_to = %kept.display(), "set aside an unused standalone member, to start as configured");
        }
        Some(found) if settings.is_strict_bootstrap && config.initial_cluster.len() > 1 => {
            return Err(conflict(settings, &found).into());
        }
        Some(found) => tracing::warn!("{}", conflict(settings, &found)),
        None => {}
    }
    Ok(())
}
