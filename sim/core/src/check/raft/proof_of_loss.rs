//! I28: determines from a process's incoming messages whether it must have detected missing log entries.
//!
//! A heartbeat's commit index covers only entries that the receiver has acknowledged, so an index beyond its
//! log is evidence of data loss. If the process ignored that evidence, `forgetting` would consider the loss
//! undetectable and waive the remaining checks.

use detcd_engine::engine::Status;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;

/// The relevant messages that one process has received.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// The sender, the term and the commit index of each heartbeat in this loop iteration.
    heartbeats: Vec<(MemberId, u64, u64)>,
    /// The member was notified of its removal and has left Raft.
    is_told_of_removal: bool,
}

impl Received {
    pub(crate) fn note(&mut self, message: &PeerMessage, own: Incarnation) {
        match &message.body {
            _ if message.to_incarnation.is_some_and(|meant| meant != own) => {}
            PeerBody::Raft(raft) if raft.kind == RaftMessageKind::Heartbeat => {
                self.heartbeats.push((message.from, raft.term, raft.commit));
            }
            PeerBody::Removed => self.is_told_of_removal = true,
            _ => {}
        }
    }

    /// Ends a loop iteration. Returns a commit index beyond the end of the log, if one of `members` has sent
    /// one.
    pub(crate) fn take_proof(&mut self, status: &Status, members: impl Fn() -> Vec<Member>) -> Option<u64> {
        let is_proof = |(from, term, commit): &(MemberId, u64, u64)| {
            *term >= status.term && *commit > status.last_index && members().iter().any(|it| it.id == *from)
        };
        let (.., commit) = self.heartbeats.drain(..).find(is_proof)?;
        (!self.is_told_of_removal).then_some(commit)
    }
}
