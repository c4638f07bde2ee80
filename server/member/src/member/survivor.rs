//! `--force-new-cluster`: a member whose cluster has lost its quorum becomes a cluster of its own, before it starts.
//!
//! The engine says which state that is (`detcd_engine::survivor`). It takes the place of the old one as a leader's snapshot
//! would (docs/data-format.md, "A received snapshot"): its file is there, whole and durable, before the log says that it was
//! installed. Until that record is durable the directory is what it was, and a start without the flag goes on from there.

use super::MembershipLog;
use crate::background;
use crate::disk::data_dir::Meta;
use crate::disk::wal::Wal;
use crate::disk::{Disk, DiskError};
use detcd_engine::engine::Recovered;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::raft::{HardState, LogRecord, RecoveredLog};
use detcd_engine::release::Release;
use detcd_engine::snapshot::{Checkpoint, meta_of};
use detcd_engine::state::State;
use detcd_engine::survivor::{self, Unfit};
use std::path::Path;
use std::sync::Arc;

/// The state of a cluster of this member alone; `None` where it is that already. Says what becomes of the others.
pub(super) fn of(meta: &Meta, this: Release, recovered: &Recovered) -> Result<Option<State>, Unfit> {
    let Meta { cluster, member, .. } = *meta;
    let Some(state) = survivor::alone(member, this, recovered)? else {
        tracing::warn!(
            "--force-new-cluster changed nothing: this member is the only one of its cluster. Take the flag away: once other \
             members are added, the next start with it removes them"
        );
        return Ok(None);
    };
    let before = &recovered.state;
    let removed: Vec<String> =
        state.removed().difference(before.removed()).map(MemberId::to_string).collect();
    let last_index = recovered.log.entries.last().map_or(recovered.meta.index, |entry| entry.index);
    tracing::warn!(
        %cluster,
        %member,
        ?removed,
        commit_index = recovered.log.hard_state.commit,
        last_index,
        revision = state.store().revision(),
        "--force-new-cluster: this member goes on as a cluster of its own, with all that its log holds. The other members are \
         removed for ever: never start them from their data directories again. Take the flag away before members are added: \
         each start with it removes all others"
    );
    let left: Vec<Member> = state.members().values().cloned().collect();
    MembershipLog::new(cluster, member, before.members().clone()).note(&left);
    Ok(Some(state))
}

/// Makes this state the member's, durably.
pub(super) async fn install(
    state: State,
    disk: &Arc<dyn Disk>,
    snap_dir: &Path,
    wal: &mut Wal,
) -> Result<Recovered, DiskError> {
    let meta = meta_of(&state);
    background::write(disk, snap_dir, Checkpoint { meta: meta.clone(), state: state.view() }).await?;
    let hard_state = HardState { term: meta.term, vote: MemberId(0), commit: meta.index };
    wal.append_all(&[vec![LogRecord::Installed { hard_state, meta: meta.clone() }]]).await?;
    Ok(Recovered { state, meta, log: RecoveredLog { hard_state, entries: Vec::new() } })
}
