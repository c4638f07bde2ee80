//! Role-based access control: the replicated users, roles and permissions.
//!
//! `Auth` is the state, which commands modify only through `change`. `decide` is the only function that
//! authorizes requests. It depends on the caller, the requested access and this state, and never on flags,
//! clocks or member-local state.
//!
//! Authorization happens at these points:
//!
//! - **Commands** are checked at apply, by `state`, identically on every member. A command carries its caller
//!   and the auth revision at which the caller authenticated, so changes in between are detected. Commands
//!   are not checked at admission, because a lagging member would reject permissions that it has not applied
//!   yet.
//! - **Reads** are checked when their view is taken, against the same state. So are listings of leases,
//!   members, alarms, users and roles.
//! - **Lease requests** are checked by the leader, against the state that it responds from. The forwarded
//!   request carries the caller.
//! - **Watches** are checked at creation. As in etcd, a watcher continues after its permission is revoked,
//!   until the client's connection closes.
//!
//! The errors are etcd's. While auth is enabled, an anonymous caller gets `user name is empty`. A caller that
//! authenticated before the last change gets `revision of auth store is old`, and must authenticate again. A
//! caller without permission gets `permission denied`. The server rejects an invalid token before any of
//! these checks (`invalid auth token`).

mod change;
mod decide;
mod layout;
mod spans;
#[cfg(test)]
mod tests;

use crate::request::{Access, AuthIs, AuthRead, AuthResponse, Password, Permission, RequestError, Secret};
#[cfg(test)]
pub(crate) use tests::parsed;

use bytes::Bytes;
use spans::Spans;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use decide::Asked;
pub(crate) use layout::{
    AuthReader, AuthWriter, StoredRole, StoredUser, put_caller, put_permission, read_caller, read_permission,
};

/// The name of the administrative user and role. A user with this role has all permissions.
pub const ROOT: &str = "root";

/// Users, roles and permissions. Clones are cheap and are unaffected by later changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    /// Starts at 1 and increases with each change. 0 is not a valid revision.
    revision: u64,
    users: Arc<BTreeMap<String, Arc<User>>>,
    roles: Arc<BTreeMap<String, Arc<Role>>>,
    /// The sum of the hashes of all users and roles.
    sum: u128,
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct User {
    /// The bcrypt hash, or `None` if the user has no password.
    password: Option<Secret>,
    roles: BTreeSet<String>,
}

/// One role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Role {
    /// Sorted by key, and then in the order in which they were granted.
    permissions: Vec<Permission>,
    /// The merged readable ranges.
    read: Spans,
    /// The merged writable ranges.
    write: Spans,
}

impl Default for Auth {
    fn default() -> Auth {
        Auth { enabled: false, revision: 1, users: Arc::default(), roles: Arc::default(), sum: 0 }
    }
}

impl Auth {
    /// Whether permissions are enforced.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// The auth revision, which increases with each change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Advances the revision without any change, so that callers that authenticated against another history
    /// of this state must authenticate again. Returns `None` on overflow.
    pub(crate) fn skip_revisions(&mut self, by: u32) -> Option<()> {
        self.revision = self.revision.checked_add(u64::from(by))?;
        Some(())
    }

    /// Returns the password hash to check a login against.
    ///
    /// # Errors
    /// Fails if auth is disabled, or the user does not exist or has no password.
    pub fn password_of(&self, name: &str) -> Result<Password, RequestError> {
        if !self.enabled {
            return Err(RequestError::AuthNotEnabled);
        }
        let user = self.users.get(name).ok_or(RequestError::AuthFailed)?;
        let hash = user.password.clone().ok_or(RequestError::NoPasswordUser)?;
        Ok(Password { hash, auth_revision: self.revision })
    }

    /// Checks whether a user whose password was verified at `auth_revision` may get a token now.
    ///
    /// # Errors
    /// Fails if auth is disabled, or the user no longer exists or has no password. Also fails if the auth
    /// state has changed since, in which case the password must be verified again.
    pub fn admits_log_in(&self, name: &str, auth_revision: u64) -> Result<(), RequestError> {
        match self.password_of(name) {
            Err(RequestError::NoPasswordUser) => Err(RequestError::AuthFailed),
            Err(refusal) => Err(refusal),
            Ok(_) if auth_revision != self.revision => Err(RequestError::AuthOldRevision),
            Ok(_) => Ok(()),
        }
    }

    /// Serves a read. The caller must already be authorized.
    ///
    /// # Errors
    /// Fails if the user or role does not exist.
    pub fn read(&self, read: &AuthRead) -> Result<AuthResponse, RequestError> {
        Ok(match read {
            AuthRead::Status => {
                AuthResponse::Status(AuthIs { enabled: self.enabled, auth_revision: self.revision })
            }
            AuthRead::UserList => AuthResponse::Names(self.users.keys().cloned().collect()),
            AuthRead::RoleList => AuthResponse::Names(self.roles.keys().cloned().collect()),
            AuthRead::UserGet(name) => {
                let user = self.users.get(name).ok_or(RequestError::UserNotFound)?;
                AuthResponse::Names(user.roles.iter().cloned().collect())
            }
            AuthRead::RoleGet(name) => {
                let role = self.roles.get(name).ok_or(RequestError::RoleNotFound)?;
                AuthResponse::Permissions(role.reported_permissions(name))
            }
        })
    }
}

impl Role {
    /// Builds a role from permissions, preserving their order.
    fn of(permissions: Vec<Permission>) -> Role {
        let (read, write) = (Spans::to_read(&permissions), Spans::to_write(&permissions));
        Role { permissions, read, write }
    }

    /// The permissions to report. As in etcd, role `root` reports one permission for all keys, regardless of
    /// its grants.
    fn reported_permissions(&self, name: &str) -> Vec<Permission> {
        if name != ROOT {
            return self.permissions.clone();
        }
        vec![Permission {
            access: Access::ReadWrite,
            key: Bytes::new(),
            range_end: Bytes::from_static(b"\0"),
        }]
    }
}
