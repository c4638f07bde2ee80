//! Drops an acknowledgement that repeats the previous one.
//!
//! A leader announces each new commit index with an empty append. The follower's response carries no new
//! information, but accounts for a quarter of the messages of a write. Raft tolerates the loss of any
//! message, and repeats are dropped only briefly, so the retry after a lost acknowledgement gets through.

use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;
use detcd_engine::time::Time;

/// How long repeats are dropped. Shorter than any practical heartbeat interval, at which a leader retries.
const DROP_MS: u64 = 10;

/// The filter state for one peer.
#[derive(Debug, Default)]
pub(super) struct RepeatedAcks {
    /// The term and index of the last acknowledgement that was sent, and when.
    last: Option<((u64, u64), Time)>,
}

impl RepeatedAcks {
    pub(super) fn is_redundant(&mut self, message: &PeerMessage, now: Time) -> bool {
        let PeerBody::Raft(raft) = &message.body else { return false };
        if raft.kind != RaftMessageKind::AppendResponse || raft.reject {
            return false;
        }
        let position = (raft.term, raft.index);
        let is_redundant = self.last.is_some_and(|(last, at)| last == position && now.ms_since(at) < DROP_MS);
        if !is_redundant {
            self.last = Some((position, now));
        }
        is_redundant
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tests::message;
    use RaftMessageKind::{AppendResponse, HeartbeatResponse};
    use detcd_engine::raft::RaftMessage;

    #[test]
    fn only_prompt_repeat_of_successful_ack_is_dropped() {
        let mut acks = RepeatedAcks::default();
        for (now_ms, kind, term, index, reject, is_dropped) in [
            (0, AppendResponse, 1, 5, false, false),
            (1, AppendResponse, 1, 5, false, true),
            (1, AppendResponse, 1, 5, true, false),
            (1, HeartbeatResponse, 1, 5, false, false),
            (9, AppendResponse, 1, 5, false, true),
            (10, AppendResponse, 1, 5, false, false),
            (10, AppendResponse, 1, 6, false, false),
            (10, AppendResponse, 2, 6, false, false),
        ] {
            let body = PeerBody::Raft(RaftMessage { kind, term, index, reject, ..RaftMessage::default() });
            let found = acks.is_redundant(&PeerMessage { body, ..message(1, 2, 0) }, Time::from_ms(now_ms));
            assert_eq!(found, is_dropped, "{kind:?} of {term}/{index} at {now_ms} ms");
        }
    }
}
