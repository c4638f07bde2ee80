//! Everything that clients can observe of a cluster, as lines of text. It shares no code with `detcd verify`.

use super::cluster::{Cluster, PASSWORD, log_in};
use crate::client::Client;
use detcd::pb;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

pub(super) async fn keys(client: &Client, revision: i64) -> Result<Vec<String>, String> {
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
    let response: pb::RangeResponse = client.ask("Range", &all).await?;
    let lines = response.kvs.iter().map(|kv| {
        let value = BuildHasherDefault::<DefaultHasher>::default().hash_one(kv.value());
        let numbers = [kv.create_revision(), kv.mod_revision(), kv.version(), kv.lease()];
        format!("key {} {numbers:?} {value:x}", kv.key().escape_ascii())
    });
    Ok(lines.chain([format!("revision {}", response.header.unwrap_or_default().revision)]).collect())
}

pub(super) async fn leases(client: &Client) -> Result<Vec<i64>, String> {
    let listed: pb::LeaseLeasesResponse = client.ask("LeaseLeases", &pb::LeaseLeasesRequest {}).await?;
    Ok(listed.leases.iter().map(|lease| lease.id).collect())
}

/// Enables auth at the end, because only a login shows a password.
pub(super) async fn observe(cluster: &Cluster) -> Result<Vec<String>, String> {
    let client = cluster.client(0).await;
    let mut lines = keys(&client, 0).await?;
    for id in leases(&client).await? {
        let mut lease: pb::LeaseTimeToLiveResponse =
            client.ask("LeaseTimeToLive", &pb::LeaseTimeToLiveRequest { id, keys: true }).await?;
        lease.keys.sort();
        lines.push(format!("lease {id} {} {:?}", lease.granted_ttl, lease.keys));
    }
    for role in client.ask::<pb::AuthRoleListResponse>("RoleList", &pb::AuthRoleListRequest {}).await?.roles {
        let found: pb::AuthRoleGetResponse =
            client.ask("RoleGet", &pb::AuthRoleGetRequest { role: role.clone() }).await?;
        lines.push(format!("role {role} {:?}", found.perm));
    }
    let users = client.ask::<pb::AuthUserListResponse>("UserList", &pb::AuthUserListRequest {}).await?.users;
    for name in &users {
        let found: pb::AuthUserGetResponse =
            client.ask("UserGet", &pb::AuthUserGetRequest { name: name.clone() }).await?;
        lines.push(format!("user {name} {:?}", found.roles));
    }
    lines.push(format!("auth enabled {}", log_in(&client, "root", PASSWORD).await.is_ok()));
    client.ask::<()>("AuthEnable", &pb::AuthEnableRequest {}).await?;
    for name in &users {
        lines.push(format!("first password of {name} {}", log_in(&client, name, PASSWORD).await.is_ok()));
    }
    Ok(lines)
}

/// The lines that only one side has.
pub(super) fn differences(source: &[String], target: &[String]) -> Vec<String> {
    let [source, target] =
        [source, target].map(|lines| lines.iter().collect::<std::collections::BTreeSet<_>>());
    let only_source = source.difference(&target).map(|line| format!("source: {line}"));
    only_source
        .take(5)
        .chain(target.difference(&source).map(|line| format!("target: {line}")).take(5))
        .collect()
}
