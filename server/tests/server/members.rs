//! Members, as operators change them by calls: how one joins, what becomes of one that was removed, and which starts are
//! refused; and what a learner answers.

mod addresses;
mod bootstrap;
mod changes;
mod joining;
mod learner;
mod leaving;
mod network_faults;
mod replacement;
mod survivor;
mod witness;

use detcd::pb;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::maintenance_client::MaintenanceClient;
use detcd::pb::watch_client::WatchClient;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::{Cluster, Process};
use tonic::{Status, Streaming};

/// The answers to a watch from this revision on.
async fn watch(member: &Process, key: &'static str, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let create = pb::WatchCreateRequest { key: key.into(), start_revision, ..Default::default() };
    let asked = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The stream of questions stays open.
    let asked = tokio_stream::StreamExt::chain(tokio_stream::once(asked), tokio_stream::pending());
    WatchClient::new(member.channel()).watch(asked).await.unwrap().into_inner()
}

async fn add_learner(member: &Process, peer_url: &str) -> Result<pb::MemberAddResponse, Status> {
    let peer_ur_ls = vec![peer_url.to_owned()];
    let asked = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
    ClusterClient::new(member.channel()).member_add(asked).await.map(tonic::Response::into_inner)
}

#[tokio::test]
async fn max_learners_is_enforced() {
    let cluster = Cluster::alone(&["--max-learners=2"]).await;
    let member = &cluster.members[0];
    for (url, count) in [("http://127.0.0.1:1", 2), ("http://127.0.0.1:2", 3)] {
        let answer = add_learner(member, url).await.unwrap();
        assert_eq!((answer.members.len(), answer.header.unwrap().revision), (count, 0));
        assert!(answer.members.contains(&answer.member.unwrap()));
    }
    let refused = add_learner(member, "http://127.0.0.1:3").await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: too many learner members in cluster");
}

#[tokio::test]
async fn membership_change_returns_updated_member_list() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let me = pb::Member {
        id: member.status().await.unwrap().header.unwrap().member_id,
        name: member.name.clone(),
        peer_ur_ls: vec![member.peer_url.clone()],
        client_ur_ls: vec![member.client_url.clone()],
        is_learner: false,
    };
    let told = |header: Option<pb::ResponseHeader>, mut members: Vec<pb::Member>| {
        assert_eq!(header.unwrap().revision, 0);
        members.sort_by_key(|member| member.is_learner);
        members
    };
    let [old, new] = ["http://127.0.0.1:1", "http://127.0.0.1:2"].map(str::to_owned);
    let added = add_learner(member, &old).await.unwrap();
    let other = added.member.unwrap();
    let is_learner = true;
    assert_eq!(other, pb::Member { id: other.id, peer_ur_ls: vec![old], is_learner, ..Default::default() });
    assert_eq!(told(added.header, added.members), [me.clone(), other.clone()]);

    let mut changes = ClusterClient::new(member.channel());
    let moved = pb::Member { peer_ur_ls: vec![new.clone()], ..other };
    let update = pb::MemberUpdateRequest { id: moved.id, peer_ur_ls: vec![new] };
    let updated = changes.member_update(update).await.unwrap().into_inner();
    assert_eq!(told(updated.header, updated.members), [me.clone(), moved.clone()]);
    let list = changes.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    assert_eq!(told(list.header, list.members), [me.clone(), moved.clone()]);
    let removed = changes.member_remove(pb::MemberRemoveRequest { id: moved.id }).await.unwrap().into_inner();
    assert_eq!(told(removed.header, removed.members), [me]);
}

#[tokio::test]
async fn move_leader_transfers_leadership() {
    // Leadership that is not taken over within an election timeout stays: a busy machine may keep a member waiting for 200 ms.
    let mut cluster = Cluster::of(3, &["--election-timeout=2000"]);
    cluster.start_all();
    let leader = cluster.leader().await;
    let next = (leader + 1) % 3;
    cluster.members[next].ready().await;
    let asked = pb::MoveLeaderRequest {
        target_id: cluster.members[next].status().await.unwrap().header.unwrap().member_id,
    };
    let ask = async |member: usize| {
        MaintenanceClient::new(cluster.members[member].channel()).move_leader(asked).await
    };
    assert_eq!(ask(next).await.unwrap_err().message(), "etcdserver: not leader");
    assert_eq!(ask(leader).await.unwrap().into_inner().header, None);
    assert_eq!(cluster.leader().await, next);
}

/// The messages match etcd's, because scripts search for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_membership_change_logs_one_line() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let (before, after) = ("http://127.0.0.1:1", "http://127.0.0.1:2");
    let id = add_learner(member, before).await.unwrap().member.unwrap().id;
    changes::move_to(member, id, after).await;
    changes::remove(member, id).await;
    member.has_logged("\"msg\":\"removed member\"").await;
    let log = member.log();
    for (message, field, url) in [
        ("added member", "added-peer-id", before),
        ("updated member", "updated-remote-peer-id", after),
        ("removed member", "removed-remote-peer-id", after),
    ] {
        let message = format!("\"msg\":\"{message}\"");
        let found: Vec<&str> = log.lines().filter(|line| line.contains(&message)).collect();
        let field = format!("\"{field}\":\"{id:x}\"");
        assert!(found.len() == 1 && found[0].contains(&field) && found[0].contains(url), "{found:?}");
    }
}
