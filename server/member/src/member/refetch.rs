//! Replaces corrupt index runs, manifests or WAL segments with a peer's state, before the member starts.
//!
//! With an intact WAL the member has forgotten no promise, and any peer's state will do, like a snapshot from a leader.
//!
//! I24: with a corrupt WAL it may have lost acknowledged entries and a vote. It stays down, and so cannot vote, until it
//! has a state that makes both harmless:
//!
//! - The state comes from a leader that a quorum of the other members has confirmed, and includes that leader's whole
//!   log. Any entry that this member acknowledged is in it, or can never be committed.
//! - If the newest segment is corrupt, the vote is unknown. A candidate persists its term before it asks for votes, so
//!   the member asks every other voter for its term, and casts its vote in the highest for itself.

use crate::disk::{Context, Disk, DiskError};
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{Done, PeerStatus, WantedState};
use crate::repair::Peers;
use crate::storage::checkpoint::write_manifest;
use crate::storage::snapshot_file::{self, SnapshotName};
use crate::storage::value_store::{StateError, ValueStore};
use crate::storage::wal::{self, OldSegments, Opened, WalConfig};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::raft::{HardState, LogRecord, SnapshotMeta};
use detcd_engine::snapshot::Checkpoint;
use detcd_engine::state::State;
use detcd_engine::storage::named_members;
use detcd_engine::wal::LogTail;
use futures_util::future::join_all;
use std::path::Path;
use std::sync::Arc;

/// In election timeouts: how long to look for a source, and to wait for each piece of its state.
const PATIENCE_TIMEOUTS: u64 = 15;
const PIECE_TIMEOUTS: u64 = 60;
const RETRY_MS: u64 = 500;
const PROGRESS_INTERVAL_MS: u64 = 5000;
/// A manifest's header is within this.
const HEADER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Why the files were not replaced.
#[derive(Debug, thiserror::Error)]
pub(super) enum RefetchError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(
        "no other member is known; if only the WAL is corrupt, `detcd util salvage` continues without its lost part"
    )]
    Alone,
    #[error(
        "{0}; start this member again while the other members are running, or replace it; if most members cannot start, \
         run `detcd util salvage --force-new-cluster` on the one that loses least"
    )]
    Peers(String),
}

pub(super) struct Refetch<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) store: &'a Arc<ValueStore>,
    pub(super) snap: &'a Path,
    pub(super) wal: &'a WalConfig,
    pub(super) peers: &'a Peers,
}

/// What the WAL still proves.
#[derive(Clone, Copy)]
enum Remains {
    /// Everything. It continues any state from this index on.
    Log {
        index_min: u64,
    },
    Vote(HardState),
    Nothing,
}

/// A peer's state, in files that no manifest names yet.
pub(super) struct Fetched {
    meta: SnapshotMeta,
    state: State,
    hard_state: HardState,
}

impl Refetch<'_> {
    /// `log` is `None` if the WAL is corrupt. Changes no file that a start reads.
    pub(super) async fn fetch(&self, log: Option<&Opened>) -> Result<Fetched, RefetchError> {
        let names = snapshot_file::list(&**self.disk, self.snap).await?;
        let remains = match log {
            Some(Opened { replay, .. }) => {
                let newest = names.iter().rfind(|name| replay.vouches_for(name.index, name.term));
                Remains::Log { index_min: newest.map_or(replay.tail().hard_state.commit, |name| name.index) }
            }
            None => {
                wal::last_hard_state(&**self.disk, self.wal).await?.map_or(Remains::Nothing, Remains::Vote)
            }
        };
        let (mut members, clock) = (self.known_members(&names).await, &self.peers.clock);
        if members.is_empty() {
            return Err(RefetchError::Alone);
        }
        let deadline = clock.now().plus_ms(self.peers.timeouts_ms(PATIENCE_TIMEOUTS));
        let mut log_at = clock.now();
        loop {
            match self.attempt(&mut members, remains).await {
                Err(RefetchError::Peers(reason)) if clock.now() < deadline => {
                    if clock.now() >= log_at {
                        log_at = clock.now().plus_ms(PROGRESS_INTERVAL_MS);
                        tracing::warn!(reason, "waiting for the other members to replace corrupt files");
                    }
                }
                result => return result,
            }
            self.store.collect(&self.store.unused()).await?;
            clock.sleep_until(clock.now().plus_ms(RETRY_MS)).await;
        }
    }

    /// The others in the newest manifest whose header is intact, or else those of `--initial-cluster`.
    async fn known_members(&self, names: &[SnapshotName]) -> Vec<Member> {
        for path in names.iter().rev().map(|name| name.path(self.snap)) {
            let prefix = async { self.disk.open(&path).await?.read_at(0, HEADER_BYTES_MAX).await };
            let mut members = named_members(&prefix.await.context("read", &path).unwrap_or_default());
            members.retain(|member| member.id != self.peers.me.member);
            if !members.is_empty() {
                return members;
            }
        }
        self.peers.transport.configured_peers()
    }

    async fn attempt(&self, members: &mut Vec<Member>, remains: Remains) -> Result<Fetched, RefetchError> {
        let (me, mut failures, mut statuses) = (self.peers.me.member, Vec::new(), Vec::<PeerStatus>::new());
        let responses =
            join_all(members.iter().map(|peer| self.peers.ask(peer, Wanted::Status(Done {})))).await;
        for (peer, response) in members.iter().zip(responses) {
            match response {
                Ok(response) => statuses.extend(response.status),
                Err(error) => failures.push(format!("{}: {error}", peer.peer_urls.join(","))),
            }
        }
        let refusal = |problem: &str| {
            let causes =
                if failures.is_empty() { String::new() } else { format!(" ({})", failures.join("; ")) };
            RefetchError::Peers(format!("{problem}{causes}"))
        };
        let newest = statuses.iter().max_by_key(|status| status.applied_index);
        let newest = newest.ok_or_else(|| refusal("no other member responded"))?;
        let others = newest.members.iter().filter(|member| member.id != me.0);
        *members = others
            .map(|member| Member::new(MemberId(member.id), member.urls.clone(), member.is_learner))
            .collect();
        let has_responded = |member: &Member| statuses.iter().any(|status| status.member == member.id.0);
        let leader = statuses.iter().filter(|status| status.is_leader).max_by_key(|status| status.term);
        let source = match remains {
            Remains::Log { index_min } if newest.applied_index >= index_min => newest,
            Remains::Log { .. } => return Err(refusal("the members that responded are behind this one")),
            Remains::Nothing if !members.iter().all(|member| member.is_learner || has_responded(member)) => {
                return Err(refusal("this member may have lost its vote, so every other voter must respond"));
            }
            Remains::Vote(_) | Remains::Nothing => {
                leader.ok_or_else(|| refusal("the other members have no leader"))?
            }
        };
        let source = members.iter().find(|member| member.id.0 == source.member);
        let source = source.ok_or_else(|| refusal("the source is no longer a member"))?;
        let (meta, state) = self.import(source, !matches!(remains, Remains::Log { .. })).await?;
        let term = statuses.iter().map(|status| status.term).fold(meta.term, u64::max);
        let (term, vote) = match remains {
            Remains::Vote(known) if known.term >= term => (known.term, known.vote),
            Remains::Vote(_) | Remains::Log { .. } => (term, MemberId(0)),
            Remains::Nothing => (term, me),
        };
        probe!("state_fetched_after_losing_vote", matches!(remains, Remains::Nothing));
        Ok(Fetched { hard_state: HardState { term, vote, commit: meta.index }, meta, state })
    }

    async fn import(&self, source: &Member, whole_log: bool) -> Result<(SnapshotMeta, State), RefetchError> {
        let failed =
            |error: &dyn std::fmt::Display| RefetchError::Peers(format!("member {}: {error}", source.id));
        let rejected = |error| match error {
            StateError::Disk(error) => RefetchError::Disk(error),
            corrupt => failed(&corrupt),
        };
        let mut pieces = self.peers.fetch(source, Wanted::State(WantedState { whole_log }));
        let (clock, timeout_ms) = (&self.peers.clock, self.peers.timeouts_ms(PIECE_TIMEOUTS));
        let (mut import, mut received_bytes, mut log_at) = (self.store.import(), 0, clock.now());
        while let Some(response) =
            self.peers.next(&mut pieces, timeout_ms).await.map_err(|error| failed(&error))?
        {
            import.push(&response.piece).await.map_err(rejected)?;
            received_bytes += response.piece.len();
            if clock.now() >= log_at {
                log_at = clock.now().plus_ms(PROGRESS_INTERVAL_MS);
                tracing::info!(remote_peer_id = %source.id, received_bytes, "fetching the state from another member");
            }
        }
        import.finish().await.map_err(rejected)
    }

    /// Makes the state the one that a start finds. The corrupt files go last, so a crash leads to another attempt.
    pub(super) async fn install(&self, fetched: Fetched, log: Option<Opened>) -> Result<(), DiskError> {
        let Fetched { meta, state, hard_state } = fetched;
        let name = SnapshotName::of(&meta);
        write_manifest(self.disk, self.snap, Checkpoint { meta: meta.clone(), state: state.view() }).await?;
        match log {
            Some(Opened { replay, .. }) if replay.vouches_for(meta.index, meta.term) => {}
            Some(Opened { mut wal, replay }) => {
                let known = replay.tail().hard_state;
                let kept = if known.term >= hard_state.term { known } else { hard_state };
                let hard_state = HardState { commit: meta.index, ..kept };
                wal.append_all(&[vec![LogRecord::Installed { hard_state, meta }]]).await?;
                wal.finish().await?;
            }
            None => {
                probe!("corrupt_wal_replaced");
                let tail = LogTail { hard_state, last_index: meta.index, last_term: meta.term };
                wal::replace(&**self.disk, self.wal, tail, OldSegments::Remove).await?;
            }
        }
        probe!("state_fetched_from_peer");
        tracing::info!(snapshot_index = name.index, "replaced the corrupt files with another member's state");
        snapshot_file::keep_only(&**self.disk, self.snap, name).await
    }
}
