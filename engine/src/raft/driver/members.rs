//! Changes of who votes: one member at a time, each an entry of its own.
//!
//! Of two sets of voters that differ in one member, any two majorities have a voter in common, so no joint configuration
//! is needed (thesis §4.1), nor the leaving of one that a lost leader may never propose. For that, no more than two
//! sets may be in use at any time:
//!
//! - A leader proposes a change only once it has applied the one before, and an entry of its own term (the fault that
//!   Ongaro found in 2015: docs/raft-rs-hazards.md#membership-changes).
//! - raft-rs uses the set that is applied, not the one that is written. So whoever writes a change to its disk writes
//!   with it that the one before is committed (I21): recovered from there, no member counts votes by a set that is two
//!   changes old.

use super::Driver;
use crate::ids::MemberId;
use bytes::Bytes;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType};

/// What a member is to raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It votes.
    Voter,
    /// It receives the log.
    Learner,
    /// It is no member.
    Gone,
}

impl Driver {
    /// Whether a change could be proposed at once.
    pub fn can_change_members(&self) -> bool {
        self.can_read() && !self.raw.raft.has_pending_conf() && self.lead_transferee().is_none()
    }

    /// Proposes a change; `propose` for an entry of this kind. raft-rs is not asked to read it, as it would have to by
    /// its own way: bytes that went through other members are never parsed by protobuf 2.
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

    /// A change was applied. To be called before the index of its entry is said to be (`applied`).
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
        // raft-rs lets a leader that was removed lead on, and panics when its next write is persisted:
        // docs/raft-rs-hazards.md#removed-leaders. It tells the others how far the log is committed, and steps down. Entries on
        // their way may be lost: a heartbeat tells it to those that lack them, too.
        let is_end_of_leader = member == self.me && standing == Standing::Gone && self.is_leader();
        if is_end_of_leader {
            self.raw.raft.bcast_append();
            self.raw.raft.ping();
        }
        self.raw.apply_conf_change(&changes).expect("the state refuses what leaves no voter");
        if is_end_of_leader {
            self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
            self.note_role();
        }
        if standing == Standing::Gone {
            self.pinned.give_up(member);
        }
    }

    /// How much of this leader's log a member has, in entries of each; `None` where it is no member to raft.
    pub fn has_of_log(&self, member: MemberId) -> Option<(u64, u64)> {
        let matched = |member: MemberId| Some(self.raw.raft.prs().get(member.0)?.matched);
        Some((matched(member)?, matched(self.me)?))
    }
}
