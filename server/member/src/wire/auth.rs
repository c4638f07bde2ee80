//! Converts user, role and permission messages.

use crate::pb;
use detcd_engine::request::{Access, AuthChange, Permission, RequestError};

/// Converts a request to grant a permission. A missing permission becomes `None`, which the engine rejects.
///
/// # Errors
/// `InvalidAuthMgmt` for an unknown permission type. etcd instead stores such a permission, which grants
/// nothing.
pub fn grant_permission(request: pb::AuthRoleGrantPermissionRequest) -> Result<AuthChange, RequestError> {
    let permission = request.perm.map(|perm| {
        let access = Access::of_number(perm.perm_type).ok_or(RequestError::InvalidAuthMgmt)?;
        Ok::<_, RequestError>(Permission { access, key: perm.key, range_end: perm.range_end })
    });
    Ok(AuthChange::RoleGrantPermission { role: request.name, permission: permission.transpose()? })
}

/// Converts a request to revoke a permission.
pub fn revoke_permission(request: pb::AuthRoleRevokePermissionRequest) -> AuthChange {
    let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request;
    AuthChange::RoleRevokePermission { role, key, range_end }
}

/// Converts a role's permissions to protobuf.
pub fn permissions(found: Vec<Permission>) -> Vec<pb::authpb::Permission> {
    let permission = |Permission { access, key, range_end }| pb::authpb::Permission {
        perm_type: i32::from(access.number()),
        key,
        range_end,
    };
    found.into_iter().map(permission).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn permission_round_trips() {
        for perm_type in 0..=2 {
            let (key, range_end) = (Bytes::from_static(b"a"), Bytes::from_static(b"\0"));
            let perm = pb::authpb::Permission { perm_type, key, range_end };
            let request =
                pb::AuthRoleGrantPermissionRequest { name: "reader".to_owned(), perm: Some(perm.clone()) };
            let Ok(AuthChange::RoleGrantPermission { permission, .. }) = grant_permission(request) else {
                panic!("type {perm_type} is known");
            };
            assert_eq!(permissions(permission.into_iter().collect()), [perm]);
        }
    }

    #[test]
    fn unknown_type_is_rejected_and_missing_permission_is_left_to_engine() {
        let perm = pb::authpb::Permission { perm_type: 3, ..Default::default() };
        let request = pb::AuthRoleGrantPermissionRequest { name: "reader".to_owned(), perm: Some(perm) };
        assert_eq!(grant_permission(request.clone()), Err(RequestError::InvalidAuthMgmt));
        let none = pb::AuthRoleGrantPermissionRequest { perm: None, ..request };
        let expected = AuthChange::RoleGrantPermission { role: "reader".to_owned(), permission: None };
        assert_eq!(grant_permission(none), Ok(expected));
    }
}
