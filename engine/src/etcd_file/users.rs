//! etcd's three auth buckets, which hold the flags, the roles and the users.

use super::Entry;
use super::protobuf::{self, Role, User, UserAddOptions};
use crate::auth::{Auth, StoredRole, StoredUser};
use crate::request::{Access, Permission, Secret};
use bytes::Bytes;
use prost::Message;

/// The `auth` bucket: whether authentication is enabled, and the auth revision.
pub(super) fn flags(auth: &Auth) -> Vec<Entry> {
    vec![
        (b"authEnabled".to_vec(), vec![u8::from(auth.is_enabled())]),
        (b"authRevision".to_vec(), auth.revision().to_be_bytes().to_vec()),
    ]
}

/// The `authRoles` bucket: `authpb.Role` by name.
pub(super) fn roles(auth: &Auth) -> Vec<Entry> {
    let roles = auth.stored_roles().map(|StoredRole { name, permissions }| {
        let encode = |Permission { access, key, range_end }| protobuf::Permission {
            access: access.number().into(),
            key,
            range_end,
        };
        let permissions = permissions.into_iter().map(encode).collect();
        let role = Role { name: name.clone().into_bytes(), permissions }.encode_to_vec();
        (name.into_bytes(), role)
    });
    roles.collect()
}

/// The `authUsers` bucket: `authpb.User` by name.
pub(super) fn users(auth: &Auth) -> Vec<Entry> {
    let users = auth.stored_users().map(|StoredUser { name, password, roles }| {
        let user = User {
            name: name.into_bytes(),
            password_hash: password.as_ref().map_or(Vec::new(), |hash| hash.expose().to_vec()),
            roles: roles.into_iter().map(String::into_bytes).collect(),
            options: Some(UserAddOptions { no_password: password.is_none() }),
        };
        (user.name.clone(), user.encode_to_vec())
    });
    users.collect()
}

/// The decoded contents of the three buckets.
#[derive(Debug, Default)]
pub(super) struct ReadUsers {
    enabled: bool,
    revision: Option<u64>,
    roles: Vec<StoredRole>,
    users: Vec<StoredUser>,
    pub(super) dropped: Vec<String>,
}

impl ReadUsers {
    /// Decodes an entry of the `auth` bucket.
    pub(super) fn flag(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        match key {
            b"authEnabled" => self.enabled = value == [1],
            b"authRevision" => {
                let revision = value.try_into().map_err(|_| "authRevision is not a number".to_owned())?;
                self.revision = Some(u64::from_be_bytes(revision));
            }
            _ => {}
        }
        Ok(())
    }

    /// Decodes an entry of the `authRoles` bucket.
    pub(super) fn role(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let (name, mut permissions) = (text("role", key)?, Vec::new());
        for permission in protobuf::decode::<Role>(value)?.permissions {
            match permission_of(permission) {
                Ok(permission) => permissions.push(permission),
                Err(description) => self.dropped.push(format!("role {name:?}, {description}")),
            }
        }
        permissions.sort_by(|one, next| one.key.cmp(&next.key));
        self.roles.push(StoredRole { name, permissions });
        Ok(())
    }

    /// Decodes an entry of the `authUsers` bucket.
    pub(super) fn user(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let User { password_hash, roles, options, .. } = protobuf::decode(value)?;
        let roles = roles.iter().map(|role| text("role of a user", role)).collect::<Result<_, _>>()?;
        // Check the option rather than the hash. The hash is also empty after a change to the empty password,
        // and such a user may still set a new password.
        let has_password = options.is_none_or(|options| !options.no_password);
        let password = has_password.then(|| Secret::new(Bytes::from(password_hash)));
        self.users.push(StoredUser { name: text("user", key)?, password, roles });
        Ok(())
    }

    pub(super) fn into_auth(self) -> Auth {
        let ReadUsers { enabled, revision, roles, users, .. } = self;
        // The revision may be absent if etcd never had users.
        Auth::kept(enabled, revision.unwrap_or(1).max(1), roles, users)
    }
}

/// Converts an `authpb.Permission`, or returns a description of it if it is invalid.
fn permission_of(stored: protobuf::Permission) -> Result<Permission, String> {
    let protobuf::Permission { access, key, range_end } = stored;
    let description =
        format!("type {access}, key \"{}\", range end \"{}\"", key.escape_ascii(), range_end.escape_ascii());
    let access = i32::try_from(access).ok().and_then(Access::of_number);
    access.map(|access| Permission { access, key, range_end }).filter(Permission::is_valid).ok_or(description)
}

fn text(what: &str, bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(bytes.to_vec())
        .map_err(|_| format!("{what} {} is not valid UTF-8", bytes.escape_ascii()))
}
