//! The response header: the responding member and the store's revision.

use crate::pb;
use detcd_engine::ids::{ClusterId, MemberId};

/// The fields that are the same in all of a member's response headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headers {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The responding member's ID.
    pub member: MemberId,
}

impl Headers {
    /// Builds a header with the store's current revision, regardless of which revision was read, and this
    /// member's Raft term. Responses about the cluster carry revision 0.
    pub fn at(self, revision: i64, term: u64) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: self.cluster.0,
            member_id: self.member.0,
            revision,
            raft_term: term,
        })
    }
}

/// The header of an operation inside a transaction. As in etcd, only the revision is set.
pub(crate) fn within_txn(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() })
}
