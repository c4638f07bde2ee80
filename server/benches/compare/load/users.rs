//! Many users and roles, for what it costs to have them: `users`.

use crate::Failure;
use crate::drive::Operation;
use bytes::Bytes;
use detcd::pb::auth_client::AuthClient;
use detcd::pb::authpb::{Permission, UserAddOptions};
use detcd::pb::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
};
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::transport::Channel;

const ROLES: u64 = 100;
const RANGES_OF_A_ROLE: u64 = 100;

/// Adds users, each with one role.
pub(crate) struct Users {
    pub(crate) client: AuthClient<Channel>,
    pub(crate) added: Arc<AtomicU64>,
    pub(crate) count: u64,
}

impl Operation for Users {
    async fn once(&mut self) -> Result<bool, Failure> {
        let n = self.added.fetch_add(1, Ordering::Relaxed);
        if n >= self.count {
            return Ok(false);
        }
        let name = format!("user{n:08}");
        // Nobody logs in: a password would be hashed, which takes longer than all else.
        let options = Some(UserAddOptions { no_password: true });
        self.client
            .user_add(AuthUserAddRequest { name: name.clone(), options, ..Default::default() })
            .await?;
        let role = role(n % ROLES);
        self.client.user_grant_role(AuthUserGrantRoleRequest { user: name, role }).await?;
        Ok(true)
    }
}

/// The roles that users get.
pub(crate) async fn add_roles(channels: &[Channel]) -> Result<(), Failure> {
    let each = (0..ROLES).zip(channels.iter().cycle()).map(|(n, channel)| add_role(channel.clone(), n));
    try_join_all(each).await?;
    Ok(())
}

async fn add_role(channel: Channel, n: u64) -> Result<(), Failure> {
    let mut client = AuthClient::new(channel);
    client.role_add(AuthRoleAddRequest { name: role(n) }).await?;
    for range in 0..RANGES_OF_A_ROLE {
        let key = |end: &str| Bytes::from(format!("{}/{range:04}{end}", role(n)));
        // 2: to read and to write.
        let perm = Some(Permission { perm_type: 2, key: key("/"), range_end: key("0") });
        client.role_grant_permission(AuthRoleGrantPermissionRequest { name: role(n), perm }).await?;
    }
    Ok(())
}

fn role(n: u64) -> String {
    format!("role{n:04}")
}
