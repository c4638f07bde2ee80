//! A cluster's RBAC configuration, as far as the API exposes it.

use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error};
use bytes::Bytes;
use detcd_engine::auth::ROOT;
use detcd_engine::request::{Access, Permission};
use detcd_member::pb::{
    self, AuthRoleGetRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserGetRequest,
    AuthUserListRequest, AuthenticateRequest,
};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Code;

/// The access to each range, which is a key and a range end.
type Grants = BTreeMap<(Bytes, Bytes), Access>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::migrate) struct AuthState {
    pub(in crate::migrate) is_enabled: bool,
    /// etcd 3.4 does not report it.
    pub(in crate::migrate) revision: Option<u64>,
    pub(in crate::migrate) users: BTreeMap<String, BTreeSet<String>>,
    pub(in crate::migrate) roles: BTreeMap<String, Grants>,
}

impl AuthState {
    pub(in crate::migrate) async fn read(cluster: &Cluster) -> Result<AuthState, Error> {
        let (mut auth, name) = (cluster.auth(), cluster.name);
        let (is_enabled, revision) = auth_status(cluster).await?;
        let (mut users, mut roles) = (BTreeMap::new(), BTreeMap::new());
        for user in auth.user_list(AuthUserListRequest {}).await.at(name)?.users {
            let found = listed(auth.user_get(AuthUserGetRequest { name: user.clone() }).await, name)?;
            users.insert(user, found.roles.into_iter().collect());
        }
        for role in auth.role_list(AuthRoleListRequest {}).await.at(name)?.roles {
            let found = listed(auth.role_get(AuthRoleGetRequest { role: role.clone() }).await, name)?;
            let granted =
                found.perm.into_iter().filter_map(|pb::authpb::Permission { perm_type, key, range_end }| {
                    Some(Permission { access: Access::of_number(perm_type)?, key, range_end })
                });
            roles.insert(role.clone(), AuthState::effective(&role, granted));
        }
        Ok(AuthState { is_enabled, revision, users, roles })
    }

    /// A restore drops an invalid permission. The root role may do everything, and etcd versions list that differently.
    pub(in crate::migrate) fn effective(role: &str, granted: impl IntoIterator<Item = Permission>) -> Grants {
        let mut grants = Grants::new();
        for Permission { access, key, range_end } in
            granted.into_iter().filter(|it| role != ROOT && it.is_valid())
        {
            let merged = grants.entry((key, range_end)).or_insert(access);
            if *merged != access {
                *merged = Access::ReadWrite;
            }
        }
        grants
    }

    pub(in crate::migrate) fn has_users(&self) -> bool {
        !self.users.is_empty()
    }

    pub(super) fn difference(&self, target: &AuthState) -> Option<String> {
        if self.is_enabled != target.is_enabled {
            let (on, off) = if self.is_enabled { ("source", "target") } else { ("target", "source") };
            return Some(format!("auth is enabled at the {on} and disabled at the {off}"));
        }
        first_difference(("user", "roles"), &self.users, &target.users)
            .or_else(|| first_difference(("role", "permissions"), &self.roles, &target.roles))
    }
}

/// Whether auth is enabled, and its revision if the cluster reports one.
pub(in crate::migrate) async fn auth_status(cluster: &Cluster) -> Result<(bool, Option<u64>), Error> {
    match cluster.auth().auth_status(AuthStatusRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok((is_enabled(cluster).await?, None)),
        status => status.at(cluster.name).map(|status| (status.enabled, Some(status.auth_revision))),
    }
}

/// etcd 3.4 has no `AuthStatus`, but a login attempt tells.
async fn is_enabled(cluster: &Cluster) -> Result<bool, Error> {
    match cluster.auth().authenticate(AuthenticateRequest::default()).await {
        Err(status) if status.message().ends_with("authentication is not enabled") => Ok(false),
        Err(status) if status.message().contains("authentication failed") => Ok(true),
        response => response.at(cluster.name).map(|_| true),
    }
}

/// A user or role can be deleted after it was listed.
fn listed<T>(response: Result<tonic::Response<T>, tonic::Status>, cluster: &str) -> Result<T, Error> {
    match response {
        Err(status) if status.message().ends_with("name not found") => {
            Err(Error::transient(format!("{cluster}: {}", status.message())))
        }
        response => response.at(cluster),
    }
}

fn first_difference<T: PartialEq>(
    (kind, content): (&str, &str),
    source: &BTreeMap<String, T>,
    target: &BTreeMap<String, T>,
) -> Option<String> {
    let name = source.keys().chain(target.keys()).find(|name| source.get(*name) != target.get(*name))?;
    Some(match (source.contains_key(name), target.contains_key(name)) {
        (true, true) => format!("{kind} {name:?} has different {content} at the target"),
        (true, false) => format!("{kind} {name:?} is missing at the target"),
        (false, _) => format!("{kind} {name:?} exists only at the target"),
    })
}
