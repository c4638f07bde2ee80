//! Gives the target the source's users, roles and password hashes. No watch shows their changes, so it copies the difference.

mod plan;

use super::gate;
use super::verify::{AuthState, Credentials, auth_status, credentials};
use crate::client::is_stale_token;
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{Error, TARGET};
use crate::remote::progress::Progress;
use base64::prelude::{BASE64_STANDARD, Engine};
use detcd_engine::request::AuthChange;
use detcd_member::{pb, wire};
use tonic::Status;

/// One cluster's auth.
#[derive(Clone)]
struct Auth {
    state: AuthState,
    credentials: Credentials,
}

pub(super) struct AuthCopy<'a> {
    source: &'a Endpoints,
    target: &'a Endpoints,
    /// The source's and the target's, when they were last equal.
    equal: Option<[Auth; 2]>,
}

impl<'a> AuthCopy<'a> {
    pub(super) fn new([source, target]: [&'a Endpoints; 2]) -> AuthCopy<'a> {
        AuthCopy { source, target, equal: None }
    }

    /// Returns when both are equal, and whether that took any change. A change may invalidate the target's tokens.
    pub(super) async fn run(&mut self, progress: &mut Progress) -> Result<bool, Error> {
        let (mut known, mut applied) = (self.equal.take().map_or([None, None], |both| both.map(Some)), None);
        loop {
            let (source, target) = tokio::try_join!(self.source.connect(), self.connect_target(&applied))?;
            let mut wanted = read(&source, known[0].take(), progress).await?;
            let mut found = read(&target, known[1].take(), progress).await?;
            prefer_equal_salts((self.source, &mut wanted), &found, progress).await;
            prefer_equal_salts((self.target, &mut found), &wanted, progress).await;
            let changes = self.possible_changes(&target, [&wanted, &found]).await?;
            if changes.is_empty() {
                self.equal = Some([wanted, found]);
                return Ok(applied.is_some());
            }
            if applied.as_ref() == Some(&changes) {
                return Err(Error::Fatal(format!(
                    "the target does not keep this change: {}",
                    describe(&changes[0])
                )));
            }
            self.apply(target, &changes, progress).await?;
            (known[0], applied) = (Some(wanted), Some(changes));
        }
    }

    /// Like `run`, for a caller that starts over after a transient error.
    pub(super) async fn run_or_reconnect(&mut self, progress: &mut Progress) -> Result<(), Error> {
        match self.run(progress).await? {
            true => {
                Err(Error::transient("the target has new users or roles, which needs a new login".to_owned()))
            }
            false => Ok(()),
        }
    }

    /// Whether neither has changed since `run`. Only for etcd 3.4 does this depend on the size of the data.
    pub(super) async fn is_current(
        &self,
        clusters: [&Cluster; 2],
        progress: &mut Progress,
    ) -> Result<bool, Error> {
        for (cluster, known) in clusters.into_iter().zip(self.equal.as_ref().expect("it has run")) {
            let is_current = match auth_status(cluster).await? {
                (is_enabled, None) => {
                    let now = read(cluster, None, progress).await?;
                    (is_enabled, now.credentials.auth_revision, now.state)
                        == (known.state.is_enabled, known.credentials.auth_revision, known.state.clone())
                }
                status => status == (known.state.is_enabled, known.state.revision),
            };
            if !is_current {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Of the source, when both were last equal.
    pub(super) fn source_status(&self) -> (bool, Option<u64>) {
        let [source, _] = self.equal.as_ref().expect("it has run");
        (source.state.is_enabled, source.state.revision)
    }

    async fn connect_target(&self, applied: &Option<Vec<AuthChange>>) -> Result<Cluster, Error> {
        self.target.connect().await.map_err(|error| match (error, applied) {
            (Error::Fatal(text), Some(_)) => Error::Fatal(format!(
                "the target now has the source's users and passwords; run this again with those; {text}"
            )),
            (error, _) => error,
        })
    }

    /// A target that takes no hashes must get its passwords by hand. Those count as equal if both have had as many changes.
    async fn possible_changes(
        &self,
        target: &Cluster,
        [wanted, found]: [&Auth; 2],
    ) -> Result<Vec<AuthChange>, Error> {
        let mut changes = plan::changes(wanted, found);
        let users = Vec::from_iter(changes.iter().filter_map(|change| match change {
            AuthChange::UserChangePassword { name, .. } => Some(format!("{name:?}")),
            _ => None,
        }));
        if users.is_empty() || self.takes_hashes(target).await? {
            return Ok(changes);
        }
        if wanted.credentials.auth_revision != found.credentials.auth_revision || changes.len() > users.len()
        {
            return Err(Error::Fatal(format!(
                "the password hashes of {} differ, and only etcd 3.5 and detcd 0.1.2 or later take a hash; upgrade the target, or \
                 repeat each of the source's auth changes there once",
                users.join(", ")
            )));
        }
        changes.clear();
        Ok(changes)
    }

    /// An earlier release would set an empty password instead.
    async fn takes_hashes(&self, target: &Cluster) -> Result<bool, Error> {
        if let Some(report) = gate::read(target).await? {
            return Ok(report.member.takes_password_hashes);
        }
        let is_detcd = self.target.metrics(&target.url).await.is_some_and(|text| text.contains("\ndetcd_"));
        Ok(!is_detcd && !target.status().await?.version.starts_with("3.4."))
    }

    async fn apply(
        &self,
        mut target: Cluster,
        changes: &[AuthChange],
        progress: &Progress,
    ) -> Result<(), Error> {
        for change in changes {
            progress.say(&format!("copying auth to the target: {}", describe(change)));
            let mut result = send(&target, change.clone()).await;
            // Each change outdates a JWT.
            if result.as_ref().is_err_and(|status| is_stale_token(status.message())) {
                target = self.connect_target(&Some(Vec::new())).await?;
                result = send(&target, change.clone()).await;
            }
            result.map_err(|status| Error::of(TARGET, &status))?;
        }
        Ok(())
    }
}

/// Reading etcd's hashes downloads a snapshot, so `known` is reused if it is current. etcd 3.4 shows no change of a password.
async fn read(cluster: &Cluster, known: Option<Auth>, progress: &mut Progress) -> Result<Auth, Error> {
    let state = AuthState::read(cluster).await?;
    if let Some(known) = known.filter(|known| known.state == state) {
        return Ok(known);
    }
    let credentials =
        if state.has_users() { credentials(cluster, progress).await? } else { Credentials::default() };
    if !state.users.keys().eq(credentials.hashes.keys()) {
        return Err(Error::transient(format!("the users of {} are changing", cluster.name)));
    }
    Ok(Auth { state, credentials })
}

/// Each member of etcd 3.4 salts a password differently, so the other cluster's hash is current if any member has it.
async fn prefer_equal_salts(
    (endpoints, own): (&Endpoints, &mut Auth),
    other: &Auth,
    progress: &mut Progress,
) {
    let theirs = &other.credentials.hashes;
    for url in endpoints.urls().iter().filter(|_| own.state.revision.is_none()) {
        let hashes = &mut own.credentials.hashes;
        if hashes.iter().all(|(name, hash)| theirs.get(name).is_none_or(|other| other == hash)) {
            return;
        }
        let Ok(member) = endpoints.connect_to(url).await else { continue };
        let Ok(found) = credentials(&member, progress).await else { continue };
        for (name, hash) in found.hashes {
            if theirs.get(&name) == Some(&hash) && hashes.contains_key(&name) {
                hashes.insert(name, hash);
            }
        }
    }
}

async fn send(target: &Cluster, change: AuthChange) -> Result<(), Status> {
    let mut auth = target.auth();
    match change {
        AuthChange::Enable => auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop),
        AuthChange::Disable => auth.auth_disable(pb::AuthDisableRequest {}).await.map(drop),
        // No request adds a user with a hash, so the user first gets a password that nobody knows.
        AuthChange::UserAdd { name, password } => {
            let mut random = [0; 24];
            aws_lc_rs::rand::fill(&mut random).map_err(|_| Status::internal("no random numbers"))?;
            let options = Some(pb::authpb::UserAddOptions { no_password: password.is_none() });
            let password = password.map(|_| BASE64_STANDARD.encode(random)).unwrap_or_default();
            auth.user_add(pb::AuthUserAddRequest { name, password, options, ..Default::default() })
                .await
                .map(drop)
        }
        AuthChange::UserDelete(name) => auth.user_delete(pb::AuthUserDeleteRequest { name }).await.map(drop),
        AuthChange::UserChangePassword { name, password } => {
            let hashed_password = BASE64_STANDARD.encode(password.expose());
            let request =
                pb::AuthUserChangePasswordRequest { name, password: String::new(), hashed_password };
            auth.user_change_password(request).await.map(drop)
        }
        AuthChange::UserGrantRole { user, role } => {
            auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.map(drop)
        }
        AuthChange::UserRevokeRole { user: name, role } => {
            auth.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role }).await.map(drop)
        }
        AuthChange::RoleAdd(name) => auth.role_add(pb::AuthRoleAddRequest { name }).await.map(drop),
        AuthChange::RoleDelete(role) => auth.role_delete(pb::AuthRoleDeleteRequest { role }).await.map(drop),
        AuthChange::RoleGrantPermission { role: name, permission } => {
            let perm = wire::auth::permissions(Vec::from_iter(permission)).pop();
            auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name, perm }).await.map(drop)
        }
        AuthChange::RoleRevokePermission { role, key, range_end } => {
            let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            auth.role_revoke_permission(request).await.map(drop)
        }
    }
}

fn describe(change: &AuthChange) -> String {
    match change {
        AuthChange::Enable => "enable auth".to_owned(),
        AuthChange::Disable => "disable auth".to_owned(),
        AuthChange::UserAdd { name, .. } => format!("add user {name:?}"),
        AuthChange::UserDelete(name) => format!("delete user {name:?}"),
        AuthChange::UserChangePassword { name, .. } => format!("set the password of user {name:?}"),
        AuthChange::UserGrantRole { user, role } => format!("grant role {role:?} to user {user:?}"),
        AuthChange::UserRevokeRole { user, role } => format!("revoke role {role:?} from user {user:?}"),
        AuthChange::RoleAdd(name) => format!("add role {name:?}"),
        AuthChange::RoleDelete(name) => format!("delete role {name:?}"),
        AuthChange::RoleGrantPermission { role, .. } => format!("grant a permission to role {role:?}"),
        AuthChange::RoleRevokePermission { role, .. } => format!("revoke a permission from role {role:?}"),
    }
}
