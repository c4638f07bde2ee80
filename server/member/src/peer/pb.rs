//! The messages of `proto/detcd/peer.proto`.

use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines)]
mod generated {
    tonic::include_proto!("detcd.peer");
}

pub use generated::{
    Done, Frame, InspectRequest, InspectResponse, SnapshotAck, SnapshotChunk, SubscribeRequest,
    control_client, control_server, fallback_client, fallback_server, peer_client, peer_server,
};

// The remaining generated items are not part of the stable API.
#[doc(hidden)]
pub use generated::*;

impl From<&Member> for PeerMember {
    fn from(member: &Member) -> PeerMember {
        PeerMember { id: member.id.0, urls: member.peer_urls.clone(), is_learner: member.is_learner }
    }
}

impl From<&PeerMember> for Member {
    fn from(member: &PeerMember) -> Member {
        Member::new(MemberId(member.id), member.urls.clone(), member.is_learner)
    }
}
