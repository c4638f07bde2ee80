//! Lease requests (docs/etcd-notes.md#leases).

use super::LeaseId;
use bytes::Bytes;

/// Create a lease.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LeaseGrantRequest {
    /// The lease ID, or 0 to let the receiving member choose one.
    pub id: LeaseId,
    /// The TTL in seconds. The receiving member raises it to at least one and a half election timeouts.
    pub ttl_secs: i64,
}

/// The lease as created.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LeaseGrantResponse {
    /// The lease ID.
    pub id: LeaseId,
    /// The granted TTL in seconds, which may exceed the requested one.
    pub ttl_secs: i64,
}

/// Requests a lease's remaining TTL.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LeaseTimeToLiveRequest {
    /// The lease.
    pub id: LeaseId,
    /// List the attached keys too.
    pub keys: bool,
}

/// A lease's remaining TTL and its keys.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaseTimeToLiveResponse {
    /// The lease ID from the request.
    pub id: LeaseId,
    /// The remaining whole seconds by the leader's clock, or -1 if there is no such lease.
    pub ttl_secs: i64,
    /// The granted TTL in seconds, or 0 if there is no such lease.
    pub granted_ttl_secs: i64,
    /// The attached keys in order, if requested.
    pub keys: Vec<Bytes>,
}
