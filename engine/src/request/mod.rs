//! The client API in domain types: requests and their responses.
//!
//! `server/wire` converts between etcd's protobuf messages and these types. Their values are well formed:
//! ranges are parsed, enums are known, and a transaction has passed `txn::check`. `engine/admission.rs`
//! decides whether a request is *admitted*, and `state` whether it *succeeds*.

mod auth;
mod call;
mod error;
mod kv;
mod lease;
mod maintenance;
mod records;

use crate::ids::MemberId;
use crate::release::Release;

pub use auth::*;
pub use call::{Call, LeaseKeepAlive, LeaseLeases, LeaseRevoke, MemberList, MoveLeader};
pub use error::RequestError;
pub use kv::*;
pub use lease::*;
pub use maintenance::*;

/// Any client request other than a watch (see `watch::WatchInput`).
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Read keys.
    Range(RangeRequest),
    /// Write one key.
    Put(PutRequest),
    /// Delete a range of keys.
    DeleteRange(DeleteRangeRequest),
    /// Evaluate compares and run one of two branches, as one revision.
    Txn(Txn),
    /// Discard the history below a revision.
    Compact(CompactRequest),
    /// Create a lease.
    LeaseGrant(LeaseGrantRequest),
    /// Revoke a lease and delete its keys.
    LeaseRevoke(LeaseId),
    /// Renew a lease.
    LeaseKeepAlive(LeaseId),
    /// Get a lease's remaining TTL and its attached keys.
    LeaseTimeToLive(LeaseTimeToLiveRequest),
    /// List all leases.
    LeaseLeases,
    /// List the members, from the quorum's state (`linearizable`) or from this member's.
    MemberList {
        /// Confirm with the leader first.
        linearizable: bool,
    },
    /// Change the cluster's membership.
    Membership(MembershipChange),
    /// Transfer leadership to the given member. Must be sent to the leader.
    MoveLeader(MemberId),
    /// List, raise or disarm alarms.
    Alarm(AlarmRequest),
    /// Downgrade to an earlier release.
    Downgrade(DowngradeRequest),
    /// Users, roles and permissions.
    Auth(AuthRequest),
}

/// The response to a `Request`, with its header fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply<R = Response> {
    /// The store's current main revision, which may differ from the revision that was read.
    pub revision: i64,
    /// This member's Raft term.
    pub term: u64,
    /// The response body.
    pub response: R,
}

/// The response body for each kind of request.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// Response to `Request::Range`.
    Range(RangeResponse),
    /// Response to `Request::Put`: the previous version, if `prev_kv` was set and the key existed.
    Put(Option<RecordRef>),
    /// Response to `Request::DeleteRange`.
    DeleteRange(DeleteRangeResponse),
    /// Response to `Request::Txn`.
    Txn(TxnResponse),
    /// Response to `Request::Compact`.
    Compact,
    /// Response to `Request::LeaseGrant`.
    LeaseGrant(LeaseGrantResponse),
    /// Response to `Request::LeaseRevoke`.
    LeaseRevoke,
    /// Response to `Request::LeaseKeepAlive`.
    LeaseKeepAlive {
        /// The lease ID from the request.
        id: LeaseId,
        /// The new TTL in seconds, or 0 if there is no such lease.
        ttl_secs: i64,
    },
    /// Response to `Request::LeaseTimeToLive`.
    LeaseTimeToLive(LeaseTimeToLiveResponse),
    /// Response to `Request::LeaseLeases`: the IDs, ordered by expiry if this member has the deadlines, and
    /// otherwise by ID.
    LeaseLeases(Vec<LeaseId>),
    /// Response to `Request::MemberList`, and to `Request::Membership` with the members after the change.
    MemberList(Vec<Member>),
    /// Response to `Request::MoveLeader`, once the target is the leader.
    MoveLeader,
    /// Response to `Request::Alarm`: the alarms that were listed, raised or disarmed.
    Alarm(Vec<Alarm>),
    /// Response to `Request::Downgrade`: the cluster version before the request.
    Downgrade(Release),
    /// Response to `Request::Auth`.
    Auth(AuthResponse),
}

pub use crate::ids::LeaseId;
pub use crate::membership::{Member, MembershipChange};
pub use crate::mvcc::{RangeRequest, RangeResponse, RecordRef, SortOrder, SortTarget};
