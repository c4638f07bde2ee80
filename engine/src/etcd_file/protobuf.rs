//! The protobuf messages in etcd's database and WAL. prost encodes them as Go does: fields in ascending
//! order, without those at their default. Hashes depend on that.

use prost::Message;

pub(super) fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, String> {
    M::decode(bytes).map_err(|error| error.to_string())
}

/// `mvccpb.KeyValue`.
#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub(super) create_revision: i64,
    #[prost(int64, tag = "3")]
    pub(super) mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub(super) version: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub(super) value: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub(super) lease: i64,
}

/// `leasepb.Lease`.
#[derive(Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl_secs: i64,
    #[prost(int64, tag = "3")]
    pub(super) remaining_ttl_secs: i64,
}

/// `etcdserverpb.AlarmMember`.
#[derive(Message)]
pub(super) struct AlarmMember {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(uint64, tag = "2")]
    pub(super) kind: u64,
}

/// `authpb.Role`. Names are bytes so that an error can show one that is not UTF-8.
#[derive(Message)]
pub(super) struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<Permission>,
}

/// `authpb.Permission`.
#[derive(Message)]
pub(super) struct Permission {
    #[prost(uint64, tag = "1")]
    pub(super) access: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) range_end: bytes::Bytes,
}

/// `authpb.User`.
#[derive(Message)]
pub(super) struct User {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) password_hash: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(super) roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<UserAddOptions>,
}

/// `authpb.UserAddOptions`.
#[derive(Message)]
pub(super) struct UserAddOptions {
    #[prost(bool, tag = "1")]
    pub(super) no_password: bool,
}

/// `walpb.Record`.
#[derive(Message)]
pub(super) struct WalRecord {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "2")]
    pub(super) checksum: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) data: Vec<u8>,
}

/// `etcdserverpb.Metadata`.
#[derive(Message)]
pub(super) struct WalMetadata {
    #[prost(uint64, tag = "1")]
    pub(super) member: u64,
    #[prost(uint64, tag = "2")]
    pub(super) cluster: u64,
}

/// `raftpb.Entry`, without its term.
#[derive(Message)]
pub(super) struct RaftEntry {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "vec", optional, tag = "4")]
    pub(super) data: Option<Vec<u8>>,
}
