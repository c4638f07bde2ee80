//! The messages of `proto/detcd/peer.proto`.

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::too_many_lines)]
mod generated {
    tonic::include_proto!("detcd.peer");
}

pub use generated::{
    Done, Frame, InspectRequest, InspectResponse, SnapshotAck, SnapshotChunk, SubscribeRequest,
    control_client, control_server, fallback_client, fallback_server, peer_client, peer_server,
};

// Later additions are internal.
#[doc(hidden)]
pub use generated::*;
