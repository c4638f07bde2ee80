//! Membership changes, made one member at a time with one log entry each.
//!
//! If two voter sets differ by one member, any two of their majorities overlap. No joint configuration is
//! needed (thesis §4.1), and hence no entry to leave it, which a failed leader might never propose. This
//! requires that at most two voter sets are in use at any time:
//!
//! - A leader proposes a change only after it has applied the previous change and an entry of its own term
//!   (the bug that Ongaro found in 2015: docs/raft-rs-hazards.md#membership-changes).
//! - raft-rs uses the applied voter set, not the latest one in the log. A member that writes a change
//!   therefore also persists a commit index that covers the previous change (I21), so that after a restart it
//!   never counts votes with a set that is two changes old.

use super::Driver;
use crate::ids::MemberId;
use bytes::Bytes;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType};

/// The percentage of the leader's log that a learner must have to be promoted (etcd's
/// `readyPercentThreshold`).
const LEARNER_READY_PERCENT: u64 = 90;

/// A member's status in the Raft configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Receives the log and votes.
    Voter,
    /// Receives the log but does not vote.
    Learner,
    /// Not a member.
    Gone,
}

impl Driver {
    /// Whether a membership change can be proposed right now.
    pub fn can_change_members(&self) -> bool {
        self.can_read() && !self.raw.raft.has_pending_conf() && self.lead_transferee().is_none()
    }

    /// Like `propose`, for a membership change. It appends the entry directly, because raft-rs's proposal
    /// path would parse the data, and bytes from other members must never be parsed by protobuf 2.
    pub fn propose_change(&mut self, data: Bytes) -> bool {
        if !self.can_change_members() {
            return false;
        }
        let raft = &mut self.raw.raft;
        let entry = Entry { data, entry_type: EntryType::EntryConfChangeV2, ..Entry::default() };
        if !raft.append_entry(&mut [entry]) {
            return false;
        }
        raft.pending_conf_index = raft.raft_log.last_index();
        raft.bcast_append();
        true
    }

    /// Applies a membership change to Raft. Call it before passing the entry's index to `applied`.
    pub fn member_is(&mut self, member: MemberId, standing: Standing) {
        let mut change = ConfChangeSingle::default();
        change.set_change_type(match standing {
            Standing::Voter => ConfChangeType::AddNode,
            Standing::Learner => ConfChangeType::AddLearnerNode,
            Standing::Gone => ConfChangeType::RemoveNode,
        });
        change.node_id = member.0;
        let mut changes = ConfChangeV2::default();
        changes.set_changes(vec![change].into());
        // raft-rs lets a removed leader keep leading, and panics when its next write is persisted:
        // docs/raft-rs-hazards.md#removed-leaders. So the leader broadcasts its commit index and steps down.
        // Appends in flight may be lost, so it also sends a heartbeat, which carries the commit index to
        // followers that lack them.
        let is_end_of_leader = member == self.me && standing == Standing::Gone && self.is_leader();
        if is_end_of_leader {
            self.raw.raft.bcast_append();
            self.raw.raft.ping();
        }
        self.raw.apply_conf_change(&changes).expect("the state rejects removing the last voter");
        if is_end_of_leader {
            self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
            self.note_role();
        }
        if standing == Standing::Gone {
            self.pinned.give_up(member);
        }
    }

    /// Returns the matched indexes of `member` and of this leader. `None` if either is not in the Raft
    /// configuration.
    pub fn has_of_log(&self, member: MemberId) -> Option<(u64, u64)> {
        let matched = |member: MemberId| Some(self.raw.raft.prs().get(member.0)?.matched);
        Some((matched(member)?, matched(self.me)?))
    }

    /// Whether a learner has enough of this leader's log to be promoted. True for an unknown member, whose
    /// promotion apply rejects.
    pub(crate) fn is_ready_to_vote(&self, learner: MemberId) -> bool {
        self.has_of_log(learner).is_none_or(|(has, all)| has * 100 >= all * LEARNER_READY_PERCENT)
    }
}
