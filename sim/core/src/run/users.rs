//! Compares a member's users and roles with the reference. State hashes only compare the members with each
//! other.

use super::Run;
use crate::check::{Promise, conversion};
use detcd_engine::request::{AuthStatus, Call, Reply, RequestError, RoleGet, RoleList, UserGet, UserList};
use detcd_proptests::reference::auth::Auth;
use server_sim::handle::MemberHandle;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, PartialEq, Eq)]
struct Users {
    is_enabled: bool,
    revision: u64,
    roles_by_user: BTreeMap<String, BTreeSet<String>>,
    /// Permissions are formatted as text so that they can be sorted.
    permissions_by_role: BTreeMap<String, BTreeSet<String>>,
}

impl Users {
    fn of_reference(auth: &Auth) -> Users {
        let permissions = auth.roles().iter().map(|(role, permissions)| {
            (role.clone(), permissions.iter().map(|permission| format!("{permission:?}")).collect())
        });
        Users {
            is_enabled: auth.is_enabled(),
            revision: auth.revision(),
            roles_by_user: auth.users().clone(),
            permissions_by_role: permissions.collect(),
        }
    }

    async fn of_member(member: &MemberHandle) -> Result<Users, RequestError> {
        let status = ask(member, AuthStatus).await?;
        let (mut roles_by_user, mut permissions_by_role) = (BTreeMap::new(), BTreeMap::new());
        for user in ask(member, UserList).await? {
            roles_by_user.insert(user.clone(), ask(member, UserGet(user)).await?.into_iter().collect());
        }
        for role in ask(member, RoleList).await? {
            let permissions =
                ask(member, RoleGet(role.clone())).await?.into_iter().map(conversion::permission);
            permissions_by_role
                .insert(role, permissions.map(|permission| format!("{permission:?}")).collect());
        }
        Ok(Users {
            is_enabled: status.enabled,
            revision: status.auth_revision,
            roles_by_user,
            permissions_by_role,
        })
    }
}

async fn ask<C: Call>(member: &MemberHandle, call: C) -> Result<C::Response, RequestError> {
    Ok(Reply::to::<C>(member.request(call.into_request(), false).await?).response)
}

impl Run {
    pub(super) async fn has_logged_users(&self, member: usize) -> Result<(), String> {
        if self.swarm.load.user_of(0).is_none() {
            return Ok(());
        }
        let handle = self.cluster.handle(member).expect("it has settled");
        // The reads are linearizable, so they fail while a leader changes.
        let mut found = Users::of_member(&handle).await;
        let deadline = crate::clock::simulated_now() + self.recovery();
        while found.is_err() && crate::clock::simulated_now() < deadline {
            madsim::time::sleep(self.swarm.knobs.election_timeout()).await;
            found = Users::of_member(&handle).await;
        }
        let expected =
            self.cluster.agreement().auth().with_states(|states| Users::of_reference(states.last()));
        match found {
            Ok(found) if found == expected => Ok(()),
            found => {
                Err(Promise::SameUsers
                    .broken(format!("member {member} has {found:?} instead of {expected:?}")))
            }
        }
    }
}
