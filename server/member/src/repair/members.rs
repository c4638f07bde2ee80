//! Finds the other members in files that may be corrupt.

use super::Peers;
use crate::disk::Disk;
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::command::{Command, decode_entry};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{Member, MembershipChange};
use detcd_engine::wal::repair::Fragments;
use std::collections::BTreeMap;
use std::path::Path;

impl Peers {
    /// Returns the other members from the newest manifest with an intact header and the log after it. Falls
    /// back to `--initial-cluster`.
    pub(crate) async fn known_members(
        &self,
        disk: &dyn Disk,
        snap: &Path,
        names: &[SnapshotName],
        log: &Fragments,
    ) -> Vec<Member> {
        for name in names.iter().rev() {
            let named = snapshot_file::members(disk, &name.path(snap)).await;
            if named.is_empty() {
                continue;
            }
            let mut members = named.into_iter().map(|member| (member.id, member)).collect();
            let later = log.entries().filter(|linked| linked.entry.index > name.index);
            for proposal in
                later.flat_map(|linked| decode_entry(linked.entry.data.clone()).unwrap_or_default())
            {
                note(&mut members, proposal.command);
            }
            members.remove(&self.me.member);
            if !members.is_empty() {
                return members.into_values().collect();
            }
        }
        self.transport.configured_peers()
    }
}

/// Applies a logged command to `members`. The command may have been rejected or overwritten, so addresses are
/// never dropped, and a removal only revokes the member's access.
fn note(members: &mut BTreeMap<MemberId, Member>, command: Command) {
    match command {
        Command::Attributes(published) => {
            members
                .entry(published.id)
                .and_modify(|member| _ = member.incarnation.get_or_insert(published.incarnation));
        }
        Command::Membership(MembershipChange::Add { id, peer_urls, is_learner }, _) => {
            members.entry(id).or_insert_with(|| Member::new(id, peer_urls, is_learner));
        }
        Command::Membership(MembershipChange::Update { id, peer_urls }, _) => {
            members.entry(id).and_modify(|member| member.peer_urls.extend(peer_urls));
        }
        Command::Membership(MembershipChange::Remove(id), _) => {
            members.entry(id).and_modify(|member| member.incarnation = None);
        }
        _ => {}
    }
}
