//! Checks that no user data reaches a witness through frames, snapshots or repair calls, and that it never
//! leads.

use super::Promise;
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::ids::MemberId;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;
use futures_util::{StreamExt, TryStreamExt};
use server_sim::peer::Fetched;

/// The section kinds of a snapshot without users, leases or keys (docs/data-format.md).
const HEADER: u8 = 1;
const END: u8 = 4;

fn require(is_kept: bool, what: impl std::fmt::Debug) {
    assert!(is_kept, "{}", Promise::WitnessHasNoData.broken(format!("it got {what:?}")));
}

/// Checks that a snapshot chunk has only header and end sections. A chunk starts at a section boundary or at
/// the preamble.
pub(super) fn check_piece(piece: &[u8]) {
    let mut rest = piece.strip_prefix(b"DETCDSNP").map_or(piece, |rest| &rest[4..]);
    while let [kind, a, b, c, d, tail @ ..] = rest {
        require([HEADER, END].contains(kind), format_args!("a snapshot section of kind {kind}"));
        rest = tail.get(u32::from_le_bytes([*a, *b, *c, *d]) as usize + 4..).unwrap_or_default();
    }
}

pub(super) fn check_frame(message: &PeerMessage) {
    match &message.body {
        body if message.exceeds_witness_role() => {
            panic!("{}", Promise::WitnessNeverLeads.broken(format!("it sent {body:?}")))
        }
        // Check this independently of the engine's own rule above.
        PeerBody::Raft(raft) if message.from.is_witness() => {
            let campaigns = matches!(raft.kind, RaftMessageKind::PreVote | RaftMessageKind::Vote);
            assert!(!campaigns, "{}", Promise::WitnessNeverLeads.broken(format!("it sent {raft:?}")));
        }
        _ if !message.to.is_witness() => {}
        PeerBody::Raft(raft) => require(raft.entries.iter().all(|entry| entry.data.is_empty()), raft),
        PeerBody::Forward(pieces) => pieces.iter().for_each(|piece| check_piece(piece)),
        PeerBody::Removed | PeerBody::HearsNoLeader | PeerBody::ReadIndexReply { .. } => {}
        other => require(other.is_health(), other),
    }
}

/// Checks the responses to a witness's repair call.
pub(super) fn check_fetched(responses: Fetched, is_state: bool) -> Fetched {
    let checked = responses.inspect_ok(move |response| {
        require(response.values.is_empty() && (is_state || response.piece.is_empty()), response);
        check_piece(&response.piece);
    });
    checked.boxed()
}

pub(super) fn check_turn(member: MemberId, effects: &Effects, status: &Status) {
    if member.is_witness() {
        require((status.revision, status.state_bytes, status.auth_revision) == (1, 0, 1), status);
        require(effects.tokens.is_empty(), &effects.tokens);
    }
}
