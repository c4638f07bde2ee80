//! Decodes the requests in etcd's raft log.

use detcd_engine::command::Command;
use detcd_engine::request::{AlarmRequest, AuthChange, Caller, Identity, LeaseId, RequestError, Secret};
use detcd_member::{pb, wire};
use prost::{Message, Oneof};

pub(super) enum Logged {
    /// A write to the v2 keyspace. Membership and version entries use the v2 API too, but another directory.
    V2Write,
    Command(Caller, Box<Command>),
    Other,
}

/// Part of `etcdserverpb.Request`. A v3 request has no method, and its field 3 is a range.
#[derive(Message)]
struct V2Request {
    #[prost(bytes, tag = "2")]
    method: Vec<u8>,
    #[prost(bytes, tag = "3")]
    path: Vec<u8>,
}

/// Part of `etcdserverpb.InternalRaftRequest`.
#[derive(Message)]
struct V3Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(
        oneof = "Write",
        tags = "4, 5, 6, 7, 8, 9, 10, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    write: Option<Write>,
}

#[derive(Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

#[derive(Oneof)]
enum Write {
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "7")]
    Compaction(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "1000")]
    AuthEnable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    AuthDisable(pb::AuthDisableRequest),
    #[prost(message, tag = "1100")]
    UserAdd(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    RoleAdd(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
}

/// v3 requests are decoded only if `wants_command`. The commands serve to detect a change, not to make it: passwords are
/// left out.
pub(super) fn parse(data: &[u8], wants_command: bool) -> Result<Logged, String> {
    let V2Request { method, path } =
        V2Request::decode(data).map_err(|error| format!("is not a valid request: {error}"))?;
    if !method.is_empty() {
        let is_write = matches!(method.as_slice(), b"PUT" | b"POST") && path.starts_with(b"/1/");
        return Ok(if is_write { Logged::V2Write } else { Logged::Other });
    }
    if !wants_command {
        return Ok(Logged::Other);
    }
    let V3Request { header, write } =
        V3Request::decode(data).map_err(|error| format!("is not a valid request: {error}"))?;
    // etcd does not name a user for its own requests. Assuming all rights can only reveal more changes.
    let caller = match header.filter(|header| !header.username.is_empty()) {
        Some(Header { username, auth_revision }) => Caller::User(Identity { name: username, auth_revision }),
        None => Caller::Member,
    };
    let command = write
        .map(command)
        .transpose()
        .map_err(|error| format!("has a request that detcd rejects: {error}"))?;
    Ok(command.flatten().map_or(Logged::Other, |command| Logged::Command(caller, Box::new(command))))
}

fn command(write: Write) -> Result<Option<Command>, RequestError> {
    let auth = Command::Auth;
    Ok(Some(match write {
        Write::Put(put) => Command::Put(wire::kv::put_request(put)?),
        Write::DeleteRange(delete) => Command::DeleteRange(wire::kv::delete_range_request(delete)?),
        Write::Txn(txn) => Command::Txn(wire::txn::txn_request(txn, usize::MAX)?),
        Write::Compaction(compaction) => Command::Compact(compaction.revision),
        Write::LeaseGrant(grant) => Command::LeaseGrant { id: LeaseId(grant.id), ttl_secs: grant.ttl },
        Write::LeaseRevoke(revoke) => Command::LeaseRevoke(LeaseId(revoke.id)),
        Write::Alarm(alarm) => match wire::maintenance::alarm_request(alarm)? {
            Some(AlarmRequest::Activate(alarm)) => Command::AlarmActivate(alarm),
            Some(AlarmRequest::Deactivate(alarm)) => Command::AlarmDeactivate(alarm),
            Some(AlarmRequest::List(_)) | None => return Ok(None),
        },
        Write::AuthEnable(_) => auth(AuthChange::Enable),
        Write::AuthDisable(_) => auth(AuthChange::Disable),
        Write::UserAdd(add) => auth(AuthChange::UserAdd { name: add.name, password: None }),
        Write::UserDelete(delete) => auth(AuthChange::UserDelete(delete.name)),
        Write::UserChangePassword(change) => {
            auth(AuthChange::UserChangePassword { name: change.name, password: Secret::new("?") })
        }
        Write::UserGrantRole(grant) => auth(AuthChange::UserGrantRole { user: grant.user, role: grant.role }),
        Write::UserRevokeRole(revoke) => {
            auth(AuthChange::UserRevokeRole { user: revoke.name, role: revoke.role })
        }
        Write::RoleAdd(add) => auth(AuthChange::RoleAdd(add.name)),
        Write::RoleDelete(delete) => auth(AuthChange::RoleDelete(delete.role)),
        Write::RoleGrantPermission(grant) => match wire::auth::grant_permission(grant) {
            Ok(change) => auth(change),
            // An unknown type of permission grants nothing.
            Err(_) => return Ok(None),
        },
        Write::RoleRevokePermission(revoke) => auth(wire::auth::revoke_permission(revoke)),
    }))
}
