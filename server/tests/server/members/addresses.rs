//! Peer URLs that are spelled differently or are out of date.

use super::add_learner;
use detcd::pb::{self, cluster_client::ClusterClient};
use detcd::peer::pb::{SubscribeRequest, fallback_client::FallbackClient};
use detcd_testkit::{Cluster, channel, eventually, free_port, local_range, put};

#[tokio::test]
async fn peer_urls_are_compared_after_resolution() {
    let by_name = |url: &str| url.replace("127.0.0.1", "localhost");
    let mut cluster = Cluster::of(1, &[]);
    let founder = &mut cluster.members[0];
    founder.add_flag(&format!("--initial-cluster=m1={}", by_name(&founder.peer_url)));
    founder.start();
    founder.ready().await;
    let mut learner = cluster.newcomer("m2", &[]);
    let added = add_learner(&cluster.members[0], &by_name(&learner.peer_url)).await.unwrap();
    assert!(added.members.iter().all(|member| member.peer_ur_ls[0].contains("localhost")));
    learner.start();
    learner.ready().await;
}

#[tokio::test]
async fn moved_member_serves_and_updates_its_address() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.agreed().await;
    let moved = &mut cluster.members[2];
    let id = moved.inspect().await.unwrap().member;
    moved.kill();
    moved.peer_url = format!("http://127.0.0.1:{}", free_port());
    moved.add_flag(&format!("--listen-peer-urls={}", moved.peer_url));
    moved.start();
    moved.ready().await;
    // Without a third member, every request needs the moved one.
    cluster.members[1].kill();
    let moved = &cluster.members[2];
    eventually("a write", || async { cluster.members[0].kv().put(put("a", "1")).await.ok() }).await;
    let read = pb::RangeRequest { serializable: false, ..local_range("a") };
    assert_eq!(moved.kv().range(read).await.unwrap().into_inner().count, 1);
    let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![moved.peer_url.clone()] };
    ClusterClient::new(moved.channel()).member_update(update).await.unwrap();
    let active = format!(r#""peer became active","peer-id":"{id:x}","address":"{}""#, moved.peer_url);
    cluster.members[0].has_logged(&active).await;
}

#[tokio::test]
async fn moved_member_restores_quorum_if_its_old_address_is_vacant() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.agreed().await;
    cluster.members[1].kill();
    let moved = &mut cluster.members[2];
    moved.kill();
    moved.add_flag(&format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()));
    moved.start();
    eventually("a write", || async { cluster.members[0].kv().put(put("a", "1")).await.ok() }).await;
}

#[tokio::test]
async fn public_ids_do_not_grant_access_to_peer_messages() {
    let mut cluster = Cluster::of_three(&[]).await;
    let callee = cluster.agreed().await;
    let stopped = cluster.members[2].inspect().await.unwrap().member;
    cluster.members[2].kill();
    let mut client = FallbackClient::new(channel(&cluster.members[0].peer_url));
    for (from, incarnation) in [(stopped, 0), (stopped, 1), (7, 0)] {
        let request = SubscribeRequest { cluster: callee.cluster, from, to: callee.member, incarnation };
        assert_eq!(client.subscribe(request).await.unwrap_err().code(), tonic::Code::PermissionDenied);
    }
}
