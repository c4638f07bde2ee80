//! A witness's view of the cluster, and the data members' reactions to a witness.
//! `raft::driver::witness` handles its log.
//!
//! A witness's entries are empty, so it cannot apply membership changes. Instead, the leader sends it the
//! *roster*: a snapshot that has only the members. A stale roster is safe, because a witness never counts
//! votes.

use super::Engine;
use crate::command::{Command, decode_entry};
use crate::config::Config;
use crate::ids::MemberId;
use crate::membership::{Member, MembershipChange};
use crate::peer_message::Message;
use crate::raft::{EntryKind, RaftMessage, RaftMessageKind};
use crate::snapshot::{Reader, Writer, meta_of};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum size of the log that a witness keeps in memory.
const LOG_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(super) struct Roster {
    /// On a leader: the last member list sent to the witness, and when to resend it.
    sent: (BTreeMap<MemberId, Member>, Time),
    /// On a witness: the leader's applied index in the newest member list received.
    index: u64,
}

/// Adjusts the configuration for a witness. It publishes no client URLs, so that clients that sync their
/// endpoints skip it.
pub(super) fn configure(config: &mut Config) {
    if config.member.is_witness() {
        config.client_urls.clear();
        config.log_bytes_max = config.log_bytes_max.min(LOG_BYTES_MAX);
    }
}

impl Engine {
    pub(super) fn is_witness(&self) -> bool {
        self.config.member.is_witness()
    }

    pub(super) fn send_roster(&mut self) {
        let (sent, repeat_at) = &self.roster.sent;
        let is_due = || self.now >= *repeat_at || sent != self.state.members();
        if !self.leadership.committed_in_term || !self.cluster.peers.has_witness() || !is_due() {
            return;
        }
        self.roster.sent = (self.state.members().clone(), self.now.plus_ms(self.config.election_timeout_ms));
        let mut writer = Writer::new(meta_of(&self.state), self.state.view().for_witness());
        let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.next_piece()).map(Bytes::from).collect();
        for witness in self.cluster.peers.ids(|role| !role.holds_data()) {
            self.send(witness, Message::Roster(pieces.clone()));
        }
    }

    pub(super) fn on_roster(&mut self, from: MemberId, pieces: &[Bytes]) -> Result<(), String> {
        if self.raft.leader() != Some(from) || self.state.is_joining() {
            return Ok(());
        }
        let mut reader = Reader::new();
        let read = pieces.iter().try_for_each(|piece| reader.push(piece)).and_then(|()| reader.finish());
        let (meta, roster) = read.map_err(|error| format!("malformed member list: {error}"))?;
        self.check_readable_state(&roster).map_err(|too_new| too_new.to_string())?;
        if meta.index < self.roster.index || !roster.members().contains_key(&self.config.member) {
            return Ok(());
        }
        self.roster.index = meta.index;
        if self.state.adopt_roster(roster) {
            probe!("witness_adopted_roster");
            self.checkpoints.set_version(self.state.cluster_version());
            self.checkpoints.wanted(1);
            self.publish_members();
        }
        Ok(())
    }

    /// Marks this member as stale if the witness refuses its vote, which means that it has missed writes.
    /// Without a leader, there is no other way to detect this.
    pub(super) fn note_witness_vote(&mut self, response: &RaftMessage) {
        let is_for_the_log = match response.kind {
            RaftMessageKind::PreVoteResponse => response.term <= self.raft.term(),
            RaftMessageKind::VoteResponse => response.commit > self.raft.last_index(),
            _ => false,
        };
        if response.reject && is_for_the_log && self.raft.leader().is_none() {
            probe!("stale_member_rejected_by_witness");
            self.cluster.condition.is_stale = true;
            self.cluster.condition.is_degraded |= self.raft.is_only_successor();
        }
    }

    /// I25: suspends the witness while a new leader's log contains its own removal. Entries committed with
    /// the witness would exist only on this leader, and be lost when it is removed.
    pub(super) fn note_own_removal(&mut self) {
        let removal = MembershipChange::Remove(self.config.member);
        let is_leaving = || {
            let unapplied = self.raft.entries_from(self.state.applied().0 + 1).into_iter();
            let changes = unapplied.filter(|entry| entry.kind == EntryKind::Membership);
            let mut proposals = changes.flat_map(|entry| decode_entry(entry.data).unwrap_or_default());
            proposals.any(
                |proposal| matches!(proposal.command, Command::Membership(change, _) if change == removal),
            )
        };
        // A leader with a witness never proposes its own removal, so the log has no such unapplied entry once
        // the leader has applied an entry of its own term.
        let is_new_leader = self.raft.is_leader() && !self.leadership.committed_in_term;
        self.raft.suspend_witness(is_new_leader && self.cluster.peers.has_witness() && is_leaving());
    }
}
