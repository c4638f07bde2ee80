//! `--force-new-cluster`: before startup, turns a member whose cluster lost its quorum into a single-member
//! cluster.
//!
//! The engine computes the new state (`detcd_engine::survivor`). It is installed like a snapshot from a
//! leader (docs/data-format.md#receiving-a-snapshot): the file is complete and durable before the WAL records
//! its installation. Until that record is durable the old state remains valid, and a start without the flag
//! resumes from it.

use super::initialize::{Opening, recovery_term};
use crate::clock::unix_ms;
use crate::disk::{Disk, DiskError};
use crate::logging::MembershipLog;
use crate::storage::checkpoint::write_manifest;
use crate::storage::data_dir::Meta;
use crate::storage::value_store::ValueStore;
use crate::storage::wal::Wal;
use detcd_engine::engine::{Recovered, apply_offline};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::raft::{HardState, LogRecord, RecoveredLog};
use detcd_engine::snapshot::{Checkpoint, meta_of};
use detcd_engine::state::State;
use detcd_engine::survivor::{self, Unfit};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Loads all values that the entries after the recovered state will read, and returns the state after those
/// entries. Calls `observe` with the state before each entry.
pub(super) async fn provide_values(
    recovered: &mut Recovered,
    store: &Arc<ValueStore>,
    mut observe: impl FnMut(&State),
) -> Result<State, DiskError> {
    let mut ahead = recovered.state.clone();
    for entry in &recovered.log.entries {
        observe(&ahead);
        let provided = store.prepare(&mut ahead, entry).await.map_err(|error| {
            let remedy = "to continue without it, run `detcd util salvage --force-new-cluster`";
            DiskError {
                cause: io::Error::new(error.cause.kind(), format!("{}; {remedy}", error.cause)),
                ..error
            }
        })?;
        provided.into_iter().for_each(|provided| recovered.state.provide(provided));
        // Stop at the error, which `survivor::of` reports later.
        if apply_offline(&mut ahead, entry).is_err() {
            break;
        }
    }
    Ok(ahead)
}

/// Returns the state of a cluster with only this member, or `None` if it is already the only one. Logs the
/// removal of the other members.
pub(super) fn of(meta: &Meta, opening: &Opening, recovered: &Recovered) -> Result<Option<State>, Unfit> {
    let Meta { cluster, member, .. } = *meta;
    if opening.reserves_slots {
        let now_ms = unix_ms().cast_unsigned();
        return survivor::with_places(member, opening.engine.release, recovered, now_ms).map(Some);
    }
    let Some(state) = survivor::alone(member, opening.engine.release, recovered)? else {
        tracing::warn!(
            "--force-new-cluster changed nothing: this is the cluster's only member. Remove the flag: starting \
             with it after members are added removes them"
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
        "--force-new-cluster: this member continues as a single-member cluster with every entry in its WAL. The \
         other members are permanently removed: never start them from their data directories again. Remove the \
         flag before adding members: every start with it removes all other members"
    );
    let left: Vec<Member> = state.members().values().cloned().collect();
    MembershipLog::new(cluster, member, before.members().clone()).note(&left);
    Ok(Some(state))
}

/// Durably installs `state` as the member's state.
pub(super) async fn install(
    mut state: State,
    disk: &Arc<dyn Disk>,
    store: &Arc<ValueStore>,
    snap_dir: &Path,
    wal: &mut Wal,
) -> Result<Recovered, DiskError> {
    let meta = meta_of(&state);
    store.flush_offline(&mut state, 0).await?;
    write_manifest(disk, snap_dir, Checkpoint { meta: meta.clone(), state: state.view() }).await?;
    let hard_state =
        HardState { term: meta.term.max(recovery_term()), vote: MemberId(0), commit: meta.index };
    wal.append_all(&[vec![LogRecord::Installed { hard_state, meta: meta.clone() }]]).await?;
    Ok(Recovered { state, meta, log: RecoveredLog { hard_state, entries: Vec::new() } })
}
