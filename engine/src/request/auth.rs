//! Callers, and requests about users and roles (docs/etcd-notes.md#users-and-roles). Authorization is in
//! `auth`.
//!
//! Secrets are redacted, so a command in a panic message or an effect in a log line shows `<secret>`.

use bytes::Bytes;
use std::fmt;

/// The principal on whose behalf a request runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A member acting on its own, for lease expiry, alarms or attributes. Never a client.
    Member,
    /// An unauthenticated client.
    Anonymous,
    /// A client authenticated by a token or a certificate.
    User(Identity),
}

/// The auth revision that marks a replayed write. No cluster reaches it, so no real credentials have it.
const REPLAY_AUTH_REVISION: u64 = 0xdecd_6a7e << 32;

impl Caller {
    /// The caller of a write that is replayed on a shadow cluster, after the receiving member has checked
    /// that the client is an administrator.
    pub(crate) fn replay() -> Caller {
        Caller::User(Identity { name: String::new(), auth_revision: REPLAY_AUTH_REVISION })
    }

    pub(crate) fn is_replay(&self) -> bool {
        matches!(self, Caller::User(Identity { name, auth_revision: REPLAY_AUTH_REVISION }) if name.is_empty())
    }
}

/// An authenticated user, and the auth revision of its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The user's name. The user may not exist, or may have been deleted.
    pub name: String,
    /// The auth revision for which the credentials are valid. It comes from a signed token, or from the
    /// member that verified them.
    pub auth_revision: u64,
}

/// A password hash or token, which must not appear in logs, errors or panic messages.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Bytes);

impl Secret {
    /// Wraps secret bytes.
    pub fn new(bytes: impl Into<Bytes>) -> Secret {
        Secret(bytes.into())
    }

    /// Returns a copy that does not keep the source buffer alive.
    pub fn unpinned(&self) -> Secret {
        Secret(Bytes::copy_from_slice(&self.0))
    }

    /// The raw bytes, for encoding and comparison.
    pub fn expose(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// The kind of access that a permission grants, numbered as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Both.
    ReadWrite,
}

impl Access {
    /// All variants.
    pub const ALL: &[Access] = &[Access::Read, Access::Write, Access::ReadWrite];

    /// etcd's number for this access, which is also its encoding.
    pub fn number(self) -> u8 {
        match self {
            Access::Read => 0,
            Access::Write => 1,
            Access::ReadWrite => 2,
        }
    }

    /// The inverse of `number`.
    pub fn of_number(number: i32) -> Option<Access> {
        Access::ALL.iter().copied().find(|access| i32::from(access.number()) == number)
    }
}

/// One permission of a role, with its range in etcd's form (`key`, `range_end`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The access granted.
    pub access: Access,
    /// The first key.
    pub key: Bytes,
    /// Empty for a single key, or one zero byte for an open-ended range.
    pub range_end: Bytes,
}

impl Permission {
    /// Whether it names a key, a range that ends after it starts, or a range without an end.
    pub fn is_valid(&self) -> bool {
        let Permission { access: _, key, range_end } = self;
        !key.is_empty() && (range_end.is_empty() || key < range_end || range_end.as_ref() == b"\0")
    }
}

/// An administrative change to the auth state. All changes go through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthChange {
    /// Start enforcing permissions.
    Enable,
    /// Stop enforcing permissions.
    Disable,
    /// Add a user without roles.
    UserAdd {
        /// The user's name. An empty name is rejected.
        name: String,
        /// The bcrypt hash, or `None` for a user that authenticates only by certificate.
        password: Option<Secret>,
    },
    /// Delete a user.
    UserDelete(String),
    /// Change a user's password. A user without a password remains without one.
    UserChangePassword {
        /// The user.
        name: String,
        /// The bcrypt hash. If the client sent an empty password, it is empty and matches nothing.
        password: Secret,
    },
    /// Grant a role to a user.
    UserGrantRole {
        /// The user.
        user: String,
        /// The role. `root` may be granted before it exists.
        role: String,
    },
    /// Revoke a role from a user.
    UserRevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Add a role without permissions.
    RoleAdd(String),
    /// Delete a role, and revoke it from all users.
    RoleDelete(String),
    /// Grant a permission to a role, or change the access of an existing one.
    RoleGrantPermission {
        /// The role.
        role: String,
        /// `None` if the request had no permission, which is rejected.
        permission: Option<Permission>,
    },
    /// Revoke the permission with exactly this range from a role.
    RoleRevokePermission {
        /// The role.
        role: String,
        /// The first key.
        key: Bytes,
        /// The range end, exactly as it was granted.
        range_end: Bytes,
    },
}

/// Replicates a token to every member, after the user's password was verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticate {
    /// The user.
    pub name: String,
    /// The random half of a simple token.
    pub token: Secret,
    /// The auth revision at which the password was checked.
    pub auth_revision: u64,
}

/// The response to `Authenticate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Authenticated {
    /// The log index of the command, which forms the second half of the token.
    pub index: u64,
    /// The auth revision at that index.
    pub auth_revision: u64,
}

/// Queries whether auth is enabled. Needs no permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthStatus;

/// The response to `AuthStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuthIs {
    /// Whether auth is enabled.
    pub enabled: bool,
    /// Increases with every change to users, roles or permissions.
    pub auth_revision: u64,
}

/// The names of all users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UserList;

/// The names of all roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleList;

/// The roles of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserGet(pub String);

/// The permissions of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleGet(pub String);

/// Reads a user's password hash from this member's local state, to verify a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordOf(pub String);

/// The response to `PasswordOf`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Password {
    /// The bcrypt hash.
    pub hash: Secret,
    /// The auth revision it was read at.
    pub auth_revision: u64,
}

/// Checks in this member's local state that the caller is an administrator. For operations that the engine
/// does not handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MayAdminister;

/// Like `MayAdminister`, but checks only that the caller is authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsSomebody;

/// A request about users and roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthRequest {
    /// A change, which goes through the log.
    Change(AuthChange),
    /// A login, which goes through the log.
    Authenticate(Authenticate),
    /// A linearizable read.
    Read(AuthRead),
    /// Reads a password hash from this member's local state.
    PasswordOf(String),
    /// Checks in this member's local state that the caller is an administrator.
    MayAdminister,
    /// Checks in this member's local state that the caller is authenticated.
    IsSomebody,
}

/// A read of the auth state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthRead {
    /// Whether auth is enabled.
    Status,
    /// All users.
    UserList,
    /// All roles.
    RoleList,
    /// One user's roles.
    UserGet(String),
    /// One role's permissions.
    RoleGet(String),
}

/// The response to an `AuthRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthResponse {
    /// The change was applied, or the check passed.
    Done,
    /// Response to `Authenticate`.
    Authenticated(Authenticated),
    /// Response to `AuthRead::Status`.
    Status(AuthIs),
    /// The sorted names of all users, all roles, or a user's roles.
    Names(Vec<String>),
    /// Response to `AuthRead::RoleGet`, sorted by key.
    Permissions(Vec<Permission>),
    /// Response to `PasswordOf`.
    Password(Password),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_redacts_secrets() {
        let password = Secret::new(Bytes::from_static(b"$2a$10$hash"));
        let change = AuthChange::UserAdd { name: "alice".to_owned(), password: Some(password) };
        assert_eq!(format!("{change:?}"), "UserAdd { name: \"alice\", password: Some(<secret>) }");
    }
}
