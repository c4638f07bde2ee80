//! Messages between members: Raft's, and the requests that followers forward to the leader.
//!
//! raft-rs could forward proposals and reads, but it may duplicate them and reuses read contexts (docs/raft-rs-hazards.md).
//! Commands, read indexes and lease requests therefore have their own messages.

mod carrier;
mod message;
mod witness;

pub(crate) use message::{Claim, Message, Probe, Protocol, Report, Standing};

use crate::ids::{Incarnation, MemberId, RequestId};
use crate::raft::RaftMessage;
use crate::request::{Caller, LeaseId, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RequestError};
use bytes::Bytes;

/// A message between members. `frame` validates everything but the incarnations, which the engine compares with the
/// published ones.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerMessage {
    /// The sender.
    pub from: MemberId,
    /// The incarnation of the sender's data directory.
    pub from_incarnation: Incarnation,
    /// The recipient.
    pub to: MemberId,
    /// The incarnation of the recipient's data directory as the sender knows it; `None` before it has published one.
    pub to_incarnation: Option<Incarnation>,
    /// The content.
    pub body: PeerBody,
}

/// The kinds of frames.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerBody {
    /// A Raft message. Proposals and read indexes use the variants below instead.
    Raft(RaftMessage),
    /// Encoded commands for the leader to propose. They are resent after a leader change, and the dedup window applies each once.
    Forward(Vec<Bytes>),
    /// The clients of these forwarded commands have left, so the leader need not propose them.
    CancelForward {
        /// The sender's boot.
        boot: u32,
        /// The commands' numbers in it.
        numbers: Vec<u64>,
    },
    /// Requests the leader's commit index, confirmed by a quorum.
    ReadIndex {
        /// Never used twice by the sender, in any of its boots: an answer may outlive the process that asked.
        attempt: u64,
    },
    /// The response. It has no index if the sender does not lead, or has not committed in its term yet.
    ReadIndexReply {
        /// The attempt answered.
        attempt: u64,
        /// Apply up to here, then read.
        index: Option<u64>,
    },
    /// The recipient was removed from the cluster.
    Removed,
    /// A member that cannot campaign has no leader. If it was removed, the response is `Removed`.
    HearsNoLeader,
    /// The hash of the sender's state after an entry, which must be equal on all members.
    StateHash {
        /// Of the entry.
        index: u64,
        /// Of the state (`State::hash`).
        hash: u128,
    },
    /// Ask the leader about a lease; only it has deadlines.
    LeaseRequest {
        /// The client's request at the asking member.
        id: RequestId,
        /// On whose behalf.
        caller: Caller,
        /// What is asked.
        request: LeaseRequest,
    },
    /// The leader's answer.
    LeaseResponse {
        /// The client's request at the asking member.
        id: RequestId,
        /// What is answered.
        response: Result<LeaseResponse, RequestError>,
    },
}

/// What only the leader knows of a lease.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LeaseRequest {
    /// Renews it.
    KeepAlive(LeaseId),
    /// How long it has left.
    TimeToLive(LeaseTimeToLiveRequest),
}

/// The leader's answer about a lease.
#[derive(Clone, Debug, PartialEq)]
pub enum LeaseResponse {
    /// Its TTL in seconds, 0 where there is no such lease.
    KeepAlive {
        /// Seconds.
        ttl_secs: i64,
    },
    /// What is left of it.
    TimeToLive(LeaseTimeToLiveResponse),
}
