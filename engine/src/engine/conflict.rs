//! I29: a member does not follow a leader that contradicts what it has committed.
//!
//! Both histories may hold acknowledged writes, so only an operator can choose. This member keeps its data and serves nothing,
//! and raises the CORRUPT alarm in the other history, which stops its writes and linearizable reads. If the evidence is wrong,
//! no data is lost.

mod rejected;
mod snapshot;

use super::Engine;
use crate::cluster::{Role, TWO_HISTORIES};
use crate::command::Command;
use crate::ids::MemberId;
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::{RaftMessage, RaftMessageKind};
use crate::request::{Alarm, AlarmKind, Caller};

/// By then a leader has been asked six times, over several seconds.
const BRIEF_CONTACT_MESSAGES: u64 = 32;

impl Engine {
    /// The server records the conflict on disk, so it lasts until the member is recovered.
    pub(super) fn begin_conflict(&mut self, evidence: &str) {
        if self.conflict.is_none() {
            self.conflict = Some(explain(
                evidence,
                "this member keeps its data, serves no requests and raises the CORRUPT alarm",
            ));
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
        let Some(reason) = self.conflict.clone().filter(|_| is_from_leader(message)) else { return Ok(()) };
        let request = self.alarm_request(from, message.term);
        self.effects.send.extend(request);
        Err(reason)
    }

    /// Asks the other history's leader for the alarm. This member cannot see whether it was applied, so it responds to that
    /// leader's messages at growing intervals.
    fn alarm_request(&mut self, leader: MemberId, term: u64) -> Option<PeerMessage> {
        let rejected = &mut self.backoff.other_leader;
        *rejected = (term, 1).max((rejected.0, rejected.1 + 1));
        self.backoff.alarm_request = self.now.plus_ms(self.config.election_timeout_ms);
        let body = rejected.1.is_power_of_two().then(|| self.forwarded_alarms())?;
        Some(self.address(leader, body))
    }

    /// A leader that falls silent after a few messages may have removed this member before it proposed the alarm. The repeats
    /// end, so that an operator can disarm it.
    pub(super) fn repeat_alarm_request(&mut self) {
        let was_brief = (1..BRIEF_CONTACT_MESSAGES).contains(&self.backoff.other_leader.1);
        if self.conflict.is_some() && was_brief && self.now >= self.backoff.alarm_request {
            self.backoff.other_leader.1 += 1;
            self.backoff.alarm_request = self.now.plus_ms(self.config.election_timeout_ms);
            for member in self.cluster.peers.ids(Role::holds_data) {
                let body = self.forwarded_alarms();
                self.send(member, body);
            }
        }
    }

    fn forwarded_alarms(&mut self) -> PeerBody {
        let commands =
            alarms(self.config.member).map(|alarm| self.encode_own(0, Caller::Member, alarm).bytes);
        PeerBody::Forward(commands.into())
    }

    /// After a restart, this member would let a second history replace the entries that it does not know to be committed.
    pub(super) fn record_commit(&mut self) {
        if self.cluster.condition.has_log_room && !self.is_witness() {
            self.raft.record_commit();
        }
    }

    /// Raises the alarm in this member's own history, because `member` has another.
    pub(super) fn raise_alarm_for(&mut self, member: MemberId) {
        if self.raft.is_leader() && !self.state.alarms.contains(&TWO_HISTORIES) {
            alarms(member).into_iter().for_each(|alarm| self.propose_own(alarm));
        }
    }
}

fn alarms(member: MemberId) -> [Command; 2] {
    [Alarm { kind: AlarmKind::Corrupt, member }, TWO_HISTORIES].map(Command::AlarmActivate)
}

fn is_from_leader(message: &RaftMessage) -> bool {
    matches!(message.kind, RaftMessageKind::Append | RaftMessageKind::Heartbeat | RaftMessageKind::Snapshot)
}

fn explain(evidence: &str, action: &str) -> String {
    format!(
        "the cluster has two histories: {evidence}; {action}; see docs/disaster-recovery.md#two-histories"
    )
}
