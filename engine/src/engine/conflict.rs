//! I29: a member does not follow a leader that contradicts what it has committed.
//!
//! Both histories may hold acknowledged writes, so only an operator can choose. This member keeps its data and serves nothing,
//! and raises the CORRUPT alarm in the other history to stop further writes. If the evidence is wrong, no data is lost.

use super::Engine;
use crate::command::Command;
use crate::ids::MemberId;
use crate::mvcc::{RecordRef, Store};
use crate::peer_message::PeerBody;
use crate::raft::{RaftMessage, RaftMessageKind};
use crate::request::{Alarm, AlarmKind, Caller};
use crate::state::State;

/// How many of this member's recent changes are looked up in a snapshot, on the main loop. A fork loses the newest ones.
const COMPARED_CHANGES_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Conflict {
    reason: String,
    /// The latest leader's term, and how many of its messages were rejected.
    rejected: (u64, u64),
}

impl Engine {
    /// The server records the conflict on disk, so it lasts until the member is recovered.
    pub(super) fn begin_conflict(&mut self, evidence: &str) {
        if self.conflict.is_none() {
            let reason = format!(
                "the cluster has two histories: {evidence}; this member keeps its data, serves no requests and raises the CORRUPT \
                 alarm; see docs/disaster-recovery.md#two-histories"
            );
            self.conflict = Some(Conflict { reason, rejected: (0, 0) });
            self.raft.quarantine();
        }
    }

    /// Fails for a leader's message, if it or an earlier one has shown another history.
    pub(super) fn check_history(&mut self, from: MemberId, message: &RaftMessage) -> Result<(), String> {
        if let Some((index, term)) = self.raft.conflict(from, message) {
            self.begin_conflict(&format!(
                "entry {index} of term {term} on leader {from} contradicts this member's log"
            ));
        }
        let is_from_leader = matches!(
            message.kind,
            RaftMessageKind::Append | RaftMessageKind::Heartbeat | RaftMessageKind::Snapshot
        );
        let Some(Conflict { reason, rejected }) = self.conflict.as_mut().filter(|_| is_from_leader) else {
            return Ok(());
        };
        *rejected = (message.term, 1).max((rejected.0, rejected.1 + 1));
        let reason = reason.clone();
        // This member cannot see whether the alarm was applied, so it repeats it at growing intervals.
        if rejected.1.is_power_of_two() {
            let alarm =
                Command::AlarmActivate(Alarm { kind: AlarmKind::Corrupt, member: self.config.member });
            let body = PeerBody::Forward(vec![self.encode_own(0, Caller::Member, alarm).bytes]);
            let message = self.address(from, body);
            self.effects.send.push(message);
        }
        Err(reason)
    }

    /// A snapshot has no log to compare, so its state must be one that this member's can lead to.
    pub(super) fn compare_snapshot(&mut self, from: MemberId, later: &State) {
        let (own, revision) = (&self.state, self.state.mvcc.revision());
        let lacks_command = |member: &&MemberId| {
            !later.removed().contains(member) && later.window.latest(**member) < own.window.latest(**member)
        };
        let missing = if !may_continue(&own.mvcc, &later.mvcc) {
            format!("this member's revision {revision}")
        } else if let Some(member) = own.members().keys().find(lacks_command) {
            format!("a write through member {member} that this member has applied")
        } else {
            return;
        };
        self.begin_conflict(&format!("the snapshot from leader {from} lacks {missing}"));
    }

    /// A follower has committed more than this leader has. It may be of a release that does not notice.
    pub(super) fn raise_alarm_for(&mut self, member: MemberId) {
        if self.leadership.committed_in_term && !self.state.has_alarm(AlarmKind::Corrupt) {
            self.propose_own(Command::AlarmActivate(Alarm { kind: AlarmKind::Corrupt, member }));
        }
    }
}

/// False if no sequence of writes and compactions turns `own` into `later`.
fn may_continue(own: &Store, later: &Store) -> bool {
    let revision = own.revision();
    let last_change = |store: &Store| store.history_from(revision).next().map(RecordRef::hash);
    let is_kept = own.compacted_revision().max(later.compacted_revision()) < revision;
    // I19
    if later.revision() < revision
        || is_kept && last_change(own).is_some_and(|it| Some(it) != last_change(later))
    {
        return false;
    }
    // A compaction keeps the live version of each key, which says when the key was created and last changed.
    let agrees = |key: &[u8]| match later.get(key) {
        Some(theirs) if theirs.mod_revision() <= revision => {
            own.get(key).is_some_and(|it| it.hash() == theirs.hash())
        }
        Some(theirs) if theirs.create_revision() <= revision => {
            own.get(key).is_some_and(|it| it.create_revision() == theirs.create_revision())
        }
        _ => true,
    };
    let changes_of = |at| own.history_from(at).take_while(move |change| change.mod_revision() == at);
    let newest_first = (1..=revision).rev().take(COMPARED_CHANGES_MAX).flat_map(changes_of);
    newest_first.take(COMPARED_CHANGES_MAX).all(|change| agrees(change.key()))
}
