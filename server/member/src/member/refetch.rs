//! Repairs corrupt index runs, manifests and WAL segments from peers, before the member starts.
//!
//! A corrupt WAL is rewritten with entries from any member (`detcd_engine::wal::repair`). If that is not
//! enough, the member fetches a peer's state (`detcd_engine::cluster::recovery`). I24: the member stays down
//! until the repair completes, and so cannot vote.
//!
//! I34: a peer's state replaces this member's only if it continues this member's history. If that is unknown,
//! the old files are copied first.

use super::own_history::OwnHistory;
use crate::disk::{Disk, DiskError};
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{Done, FetchResponse, PeerStatus, WantedState};
use crate::repair::Peers;
use crate::storage::checkpoint::write_manifest;
use crate::storage::snapshot_file::{self, SnapshotName};
use crate::storage::value_store::{StateError, ValueStore};
use crate::storage::wal::{self, OldSegments, WalConfig};
use detcd_engine::cluster::recovery::{self, Remains, Report};
use detcd_engine::engine::Recovered;
use detcd_engine::history::{History, Relation};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::raft::{RecoveredLog, SnapshotMeta};
use detcd_engine::release::Release;
use detcd_engine::snapshot::{Checkpoint, meta_of};
use detcd_engine::state::State;
use detcd_engine::wal::repair::{Fragments, Suffix};
use futures_util::future::join_all;
use std::path::Path;
use std::sync::Arc;

/// The timeouts for finding a source and for each chunk of its state, in election timeouts.
const SEARCH_TIMEOUTS: u64 = 15;
const CHUNK_TIMEOUTS: u64 = 60;
const RETRY_MS: u64 = 500;
const PROGRESS_INTERVAL_MS: u64 = 5000;

/// Why the files were not replaced.
#[derive(Debug, thiserror::Error)]
pub(super) enum RefetchError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "no other member is known; if only the WAL is corrupt, `detcd util salvage` continues without its lost part"
    )]
    NoPeers,
    #[error(
        "{0}; start this member again while the other members are running, or replace it; if they have no quorum without it, \
         run `detcd recover quorum` on an intact member; if most members cannot start, run `detcd util salvage --force-new-cluster` on the one that loses least"
    )]
    Peers(String),
    #[error(
        "the cluster has two histories: member {0} has another one from entry {1} on; this member keeps its data; see \
         docs/disaster-recovery.md#two-histories"
    )]
    Fork(MemberId, u64),
}

pub(super) struct Refetch<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) store: &'a Arc<ValueStore>,
    pub(super) snap: &'a Path,
    pub(super) wal: &'a WalConfig,
    pub(super) peers: &'a Peers,
    pub(super) release: Release,
}

/// The replacement for the corrupt files.
pub(super) struct Replacement {
    /// A peer's state, in files that no manifest names yet. `None` if the member keeps its own state.
    pub(super) state: Option<State>,
    pub(super) log: Suffix,
    /// Whether the replacement is known to have every entry that this member has committed.
    pub(super) is_continuation: bool,
}

impl Replacement {
    fn of_wal(log: Suffix) -> Replacement {
        Replacement { state: None, log, is_continuation: true }
    }
}

impl Refetch<'_> {
    /// Fetches a replacement. If `needs_state` is false, only the WAL is known to be corrupt. Changes no file
    /// that startup reads.
    pub(super) async fn fetch(
        &self,
        mut members: Vec<Member>,
        (log, own): (&mut Fragments, &OwnHistory),
        needs_state: bool,
    ) -> Result<Replacement, RefetchError> {
        if !needs_state && let Some(log) = log.whole_log() {
            probe!("wal_rewritten_without_peers");
            return Ok(Replacement::of_wal(log));
        }
        let clock = &self.peers.clock;
        if members.is_empty() {
            return Err(RefetchError::NoPeers);
        }
        let deadline = clock.now().plus_ms(self.peers.timeouts_ms(SEARCH_TIMEOUTS));
        let mut log_at = clock.now();
        loop {
            if !needs_state && let Some(log) = self.peers.complete(&members, log).await {
                return Ok(Replacement::of_wal(log));
            }
            match self.fetch_from_running(&mut members, (log, own), needs_state).await {
                Err(RefetchError::Peers(reason)) if clock.now() < deadline => {
                    if clock.now() >= log_at {
                        log_at = clock.now().plus_ms(PROGRESS_INTERVAL_MS);
                        tracing::warn!(reason, "waiting for the other members to replace the data files");
                    }
                }
                result => return result,
            }
            self.store.collect(&self.store.unused()).await?;
            clock.sleep_until(clock.now().plus_ms(RETRY_MS)).await;
        }
    }

    async fn fetch_from_running(
        &self,
        members: &mut Vec<Member>,
        (log, own): (&mut Fragments, &OwnHistory),
        needs_state: bool,
    ) -> Result<Replacement, RefetchError> {
        let (me, mut failures, mut reports) = (self.peers.me.member, Vec::new(), Vec::new());
        let mut repairing = Vec::new();
        let responses =
            join_all(members.iter().map(|peer| self.peers.ask(peer, Wanted::Status(Done {})))).await;
        for (peer, response) in members.iter().zip(responses) {
            match response {
                Ok(FetchResponse { status: Some(status), history, .. }) => {
                    // Check for a fork before planning, which could wait forever for the members of the other
                    // history.
                    if let Some(index) =
                        History::decode(history).ok().and_then(|it| own.compare(&it).fork_index())
                    {
                        return Err(RefetchError::Fork(MemberId(status.member), index));
                    }
                    reports.push(report(status));
                }
                Ok(FetchResponse { placement, .. }) => {
                    repairing.extend(placement.map(|own| MemberId(own.member)));
                    failures.push(format!("{}: it has corrupt files too", peer.peer_urls.join(",")));
                }
                Err(error) => failures.push(format!("{}: {error}", peer.peer_urls.join(","))),
            }
        }
        let refusal = |problem: &str| {
            let causes =
                if failures.is_empty() { String::new() } else { format!(" ({})", failures.join("; ")) };
            RefetchError::Peers(format!("{problem}{causes}"))
        };
        if let Some(newest) = recovery::newest(&reports) {
            // The most up-to-date respondent may itself lag, so the next attempt also queries the members
            // that it lists.
            let current = newest.members.iter().filter(|member| member.id != me);
            members.retain(|known| {
                known.id != MemberId(0) && current.clone().all(|member| member.id != known.id)
            });
            members.extend(current.cloned());
        }
        let suffix = log.suffix();
        let remains =
            Remains { hard_state: log.hard_state(), base_index: suffix.as_ref().map(|suffix| suffix.base.0) };
        let plan = recovery::plan(me, remains, &reports, &repairing)
            .map_err(|obstacle| refusal(&obstacle.to_string()))?;
        // Request the entries again. A peer serves none between its own repair and its start, so it may have
        // missed the first request.
        let mut running = members.clone();
        running.retain(|member| reports.iter().any(|report| report.member == member.id));
        if !needs_state && let Some(log) = self.peers.complete(&running, log).await {
            return Ok(Replacement::of_wal(log));
        }
        let (meta, state) = self.import(plan.source, plan.index_min.is_none()).await?;
        // The source may have restarted since it reported its status.
        if plan.index_min.is_some_and(|index| meta.index < index) {
            return Err(refusal("the source is behind this member"));
        }
        probe!("state_fetched_after_losing_vote", log.hard_state().is_none());
        let base = (meta.index, meta.term);
        let entries = suffix.as_ref().and_then(|suffix| suffix.after(base)).unwrap_or_default().to_vec();
        let history = state.history().clone().followed_by(&entries);
        let relation = own.compare(&history);
        if let Some(index) = relation.fork_index() {
            return Err(RefetchError::Fork(plan.source.id, index));
        }
        if history.last_index() < own.last_index() {
            return Err(refusal("the source is behind this member"));
        }
        let hard_state = plan.hard_state(meta.index, meta.term);
        let recovered = Recovered { state, meta, log: RecoveredLog { hard_state, entries } };
        recovered.check_release(me, self.release).map_err(|cause| refusal(&cause.to_string()))?;
        Ok(Replacement {
            state: Some(recovered.state),
            log: Suffix { base, entries: recovered.log.entries, hard_state },
            // A witness has no data to lose.
            is_continuation: relation == Relation::Prefix || me.is_witness(),
        })
    }

    async fn import(&self, source: &Member, whole_log: bool) -> Result<(SnapshotMeta, State), RefetchError> {
        let failed =
            |error: &dyn std::fmt::Display| RefetchError::Peers(format!("member {}: {error}", source.id));
        let rejected = |error| match error {
            StateError::Disk(error) => RefetchError::Disk(error),
            corrupt => failed(&corrupt),
        };
        let mut pieces = self.peers.fetch(source, Wanted::State(WantedState { whole_log }));
        let (clock, timeout_ms) = (&self.peers.clock, self.peers.timeouts_ms(CHUNK_TIMEOUTS));
        let (mut import, mut received_bytes, mut log_at) = (self.store.import(), 0, clock.now());
        let mut history = None;
        while let Some(response) =
            self.peers.next(&mut pieces, timeout_ms).await.map_err(|error| failed(&error))?
        {
            import.push(&response.piece).await.map_err(rejected)?;
            received_bytes += response.piece.len();
            history.get_or_insert(response.history);
            if clock.now() >= log_at {
                log_at = clock.now().plus_ms(PROGRESS_INTERVAL_MS);
                tracing::info!(remote_peer_id = %source.id, received_bytes, "fetching the state from another member");
            }
        }
        let (meta, mut state) = import.finish().await.map_err(rejected)?;
        state.adopt_history(history.unwrap_or_default());
        Ok((meta, state))
    }

    /// Installs the replacement. The corrupt files are removed last, so the next start retries after a crash.
    pub(super) async fn install(&self, Replacement { state, log, .. }: Replacement) -> Result<(), DiskError> {
        let _released = self.store.reserve.release().await?;
        let Some(state) = state else {
            let entries = log.entries.len();
            wal::replace(&**self.disk, self.wal, log, OldSegments::Remove).await?;
            tracing::info!(entries, "rewrote the corrupt WAL; no entry was lost");
            return Ok(());
        };
        let meta = meta_of(&state);
        let name = SnapshotName::of(&meta);
        write_manifest(self.disk, self.snap, Checkpoint { meta, state: state.view() }).await?;
        wal::replace(&**self.disk, self.wal, log, OldSegments::Remove).await?;
        probe!("state_fetched_from_peer");
        tracing::info!(snapshot_index = name.index, "replaced the data files with another member's state");
        snapshot_file::keep_only(&**self.disk, self.snap, name).await
    }
}

fn report(PeerStatus { member, term, is_leader, applied_index, members }: PeerStatus) -> Report {
    let members = members.iter().map(Member::from).collect();
    Report { member: MemberId(member), term, is_leader, applied_index, members }
}

#[cfg(test)]
mod tests;
