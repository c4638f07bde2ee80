//! Messages between members: Raft's, and the requests that followers forward to the leader.
//!
//! raft-rs could forward proposals and reads, but it may duplicate them and reuses read contexts
//! (docs/raft-rs-hazards.md). Commands, read indexes and lease requests therefore have their own messages.

mod carrier;
mod message;
mod witness;

pub(crate) use message::{Claim, Message, Probe, Protocol, Report, Standing};

use crate::ids::{Incarnation, MemberId, RequestId};
use crate::raft::RaftMessage;
use crate::request::{Caller, LeaseId, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RequestError};
use bytes::Bytes;

/// A message between members. `frame` validates everything but the incarnations, which the engine compares
/// with the published ones.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage {
    /// The sender.
    pub from: MemberId,
    /// The incarnation of the sender's data directory.
    pub from_incarnation: Incarnation,
    /// The recipient.
    pub to: MemberId,
    /// The incarnation of the recipient's data directory as known to the sender; `None` before the recipient
    /// has published one.
    pub to_incarnation: Option<Incarnation>,
    /// The content.
    pub body: PeerBody,
}

/// The kinds of frames.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerBody {
    /// A Raft message. Proposals and read indexes use the variants below instead.
    Raft(RaftMessage),
    /// Encoded commands for the leader to propose. They are resent after a leader change, and the dedup
    /// window ensures that each is applied once.
    Forward(Vec<Bytes>),
    /// The clients of these forwarded commands have stopped waiting, so the leader need not propose them.
    CancelForward {
        /// The sender's boot count.
        boot: u32,
        /// The commands' numbers within that boot.
        numbers: Vec<u64>,
    },
    /// Requests the leader's commit index, confirmed by a quorum.
    ReadIndex {
        /// The attempt number. Unique across the sender's boots, because a response may arrive after a
        /// restart.
        attempt: u64,
    },
    /// The response to `ReadIndex`. It has no index if the sender is not the leader, or has not yet committed
    /// an entry in its term.
    ReadIndexReply {
        /// The attempt number of the request.
        attempt: u64,
        /// The index that must be applied before reading.
        index: Option<u64>,
    },
    /// The recipient was removed from the cluster.
    Removed,
    /// Sent by a member that cannot campaign and has no leader. If it was removed, the response is `Removed`.
    HearsNoLeader,
    /// The hash of the sender's state after an entry, which must be equal on all members.
    StateHash {
        /// The entry's index.
        index: u64,
        /// The state hash (`State::hash`).
        hash: u128,
    },
    /// A lease request forwarded to the leader, which alone tracks deadlines.
    LeaseRequest {
        /// The ID of the client's request on the forwarding member.
        id: RequestId,
        /// The client's identity.
        caller: Caller,
        /// The lease operation.
        request: LeaseRequest,
    },
    /// The leader's response to `LeaseRequest`.
    LeaseResponse {
        /// The ID of the client's request on the forwarding member.
        id: RequestId,
        /// The result of the operation.
        response: Result<LeaseResponse, RequestError>,
    },
}

/// A lease operation that only the leader can serve.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LeaseRequest {
    /// Renews the lease.
    KeepAlive(LeaseId),
    /// Queries the lease's remaining TTL.
    TimeToLive(LeaseTimeToLiveRequest),
}

/// The leader's response to a lease request.
#[derive(Clone, Debug, PartialEq)]
pub enum LeaseResponse {
    /// The lease's TTL, or 0 if the lease does not exist.
    KeepAlive {
        /// The TTL in seconds.
        ttl_secs: i64,
    },
    /// The lease's remaining TTL.
    TimeToLive(LeaseTimeToLiveResponse),
}
