//! What administrators say of users and roles, and what everybody is told of them from then on.

use super::{CHEAP, Tokens, Who, log_in, set_up};
use detcd::pb;
use detcd::pb::auth_client::AuthClient;
use detcd::pb::authpb::{Permission, UserAddOptions};
use detcd_testkit::{Cluster, Process, put};
use tonic::transport::Channel;
use tonic::{Code, Request};

/// Calls by root.
struct Root<'a> {
    auth: AuthClient<Channel>,
    tokens: &'a Tokens,
}

impl Root<'_> {
    fn says<T>(&self, message: T) -> Request<T> {
        self.tokens.sign(Who::Root, message)
    }

    async fn roles_of(&mut self, user: &str) -> Vec<String> {
        let asked = self.says(pb::AuthUserGetRequest { name: user.to_owned() });
        self.auth.user_get(asked).await.unwrap().into_inner().roles
    }

    async fn permissions_of(&mut self, role: &str) -> Vec<Permission> {
        let asked = self.says(pb::AuthRoleGetRequest { role: role.to_owned() });
        self.auth.role_get(asked).await.unwrap().into_inner().perm
    }

    async fn names(&mut self) -> [Vec<String>; 2] {
        let (users, roles) = (self.says(pb::AuthUserListRequest {}), self.says(pb::AuthRoleListRequest {}));
        let users = self.auth.user_list(users).await.unwrap().into_inner().users;
        [users, self.auth.role_list(roles).await.unwrap().into_inner().roles]
    }
}

/// Whether auth is on, and how many changes of it there were. Nobody has to say who asks.
async fn status(member: &Process) -> (bool, u64) {
    let told = AuthClient::new(member.channel()).auth_status(pb::AuthStatusRequest {}).await;
    let told = told.unwrap().into_inner();
    (told.enabled, told.auth_revision)
}

fn permission(perm_type: i32, key: &'static str, range_end: &'static str) -> Permission {
    Permission { perm_type, key: key.into(), range_end: range_end.into() }
}

#[tokio::test]
async fn user_and_role_changes_are_visible_in_queries() {
    let cluster = Cluster::alone(CHEAP).await;
    let member = &cluster.members[0];
    let tokens = set_up(member).await;
    let mut root = Root { auth: AuthClient::new(member.channel()), tokens: &tokens };
    let all = ["owner", "reader", "root"];
    assert_eq!(root.names().await, [all, all]);
    let (_, before) = status(member).await;

    let (user, role) = ("owner".to_owned(), "reader".to_owned());
    let grant = root.says(pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() });
    root.auth.user_grant_role(grant).await.unwrap();
    assert_eq!(root.roles_of("owner").await, ["owner", "reader"]);
    let revoke = root.says(pb::AuthUserRevokeRoleRequest { name: user.clone(), role: user.clone() });
    root.auth.user_revoke_role(revoke).await.unwrap();
    assert_eq!(root.roles_of("owner").await, ["reader"]);

    let perm = Some(permission(1, "w", ""));
    let grant = root.says(pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm });
    root.auth.role_grant_permission(grant).await.unwrap();
    assert_eq!(root.permissions_of("reader").await, [permission(0, "p/", "p0"), permission(1, "w", "")]);
    let (key, range_end) = ("p/".into(), "p0".into());
    let revoke = root.says(pb::AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end });
    root.auth.role_revoke_permission(revoke).await.unwrap();
    assert_eq!(root.permissions_of("reader").await, [permission(1, "w", "")]);

    let delete = root.says(pb::AuthRoleDeleteRequest { role });
    root.auth.role_delete(delete).await.unwrap();
    assert_eq!(root.roles_of("owner").await, [""; 0]);
    let delete = root.says(pb::AuthUserDeleteRequest { name: user });
    root.auth.user_delete(delete).await.unwrap();
    assert_eq!(root.names().await, [["reader", "root"], ["owner", "root"]]);
    assert_eq!(status(member).await, (true, before + 6));

    let disable = root.says(pb::AuthDisableRequest {});
    root.auth.auth_disable(disable).await.unwrap();
    assert!(!status(member).await.0);
    member.kv().put(put("q/a", "by anybody")).await.unwrap();
    let refused = log_in(member, "root", "hush").await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: authentication is not enabled");
}

#[tokio::test]
async fn user_without_password_cannot_authenticate() {
    let cluster = Cluster::alone(CHEAP).await;
    let member = &cluster.members[0];
    let tokens = set_up(member).await;
    let mut root = Root { auth: AuthClient::new(member.channel()), tokens: &tokens };
    let guest = pb::AuthUserAddRequest {
        name: "guest".to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    let guest = root.says(guest);
    root.auth.user_add(guest).await.unwrap();
    // An empty one is none that anybody could give.
    let emptied = pb::AuthUserChangePasswordRequest { name: "reader".to_owned(), ..Default::default() };
    let emptied = root.says(emptied);
    root.auth.user_change_password(emptied).await.unwrap();
    let failed = (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
    let not_expected =
        (Code::Unknown, "auth: authentication failed, password was given for no password user");
    for (name, password, refusal) in [
        ("guest", "", not_expected),
        ("guest", "x", not_expected),
        ("reader", "", failed),
        ("reader", "r", failed),
        ("stranger", "", failed),
    ] {
        let refused = log_in(member, name, password).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), refusal, "{name} by {password:?}");
    }
}
