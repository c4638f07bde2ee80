//! Restricts the messages that a witness may send. Any other message would let it read or change data.

use super::Message::{self, Plain};
use super::{PeerBody, PeerMessage};
use crate::command::{self, Command};
use crate::raft::RaftMessageKind::{AppendResponse, HeartbeatResponse, PreVoteResponse, VoteResponse};
use bytes::Bytes;

impl PeerMessage {
    /// Whether a witness sent a message that only data members may send.
    #[doc(hidden)]
    pub fn exceeds_witness_role(&self) -> bool {
        self.from.is_witness()
            && Message::decode(self.body.clone(), self.to)
                .is_some_and(|message| !self.is_valid_for_witness(&message))
    }

    fn is_valid_for_witness(&self, message: &Message) -> bool {
        let is_harmless =
            |bytes: &Bytes| match command::decode(bytes.clone()).map(|proposal| proposal.command) {
                // If a witness published client URLs, clients that sync their endpoints would send requests
                // to it.
                Ok(Command::Attributes(own)) => own.id == self.from && own.client_urls.is_empty(),
                Ok(Command::AlarmActivate(_)) => true,
                _ => false,
            };
        match message {
            Plain(PeerBody::Raft(raft)) => {
                matches!(raft.kind, AppendResponse | HeartbeatResponse | PreVoteResponse | VoteResponse)
            }
            Plain(PeerBody::Forward(commands)) => commands.iter().all(is_harmless),
            Plain(
                PeerBody::CancelForward { .. }
                | PeerBody::ReadIndex { .. }
                | PeerBody::Removed
                | PeerBody::HearsNoLeader,
            )
            | Message::Probe(_)
            | Message::Report(_)
            | Message::ReadIndexInTerm { .. } => true,
            _ => false,
        }
    }
}
