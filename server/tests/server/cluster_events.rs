//! What a cluster logs and returns when members fail or are configured differently.

use detcd::pb::{self, lease_client::LeaseClient, maintenance_client::MaintenanceClient};
use detcd_testkit::{Cluster, eventually, put};

#[tokio::test]
async fn quorum_loss_is_logged_and_keepalives_report_no_leader() {
    let mut cluster = Cluster::of_three(&[]).await;
    let follower = (cluster.leader().await + 1) % 3;
    let survivor = cluster.members.remove(follower);
    for line in ["elected leader", "established TCP streaming connection with remote peer"] {
        survivor.has_logged(line).await;
    }
    for peer in &mut cluster.members {
        let fields =
            format!(r#"peer-id":"{:x}","address":"{}""#, peer.inspect().await.unwrap().member, peer.peer_url);
        survivor.has_logged(&format!(r#"peer became active","{fields}"#)).await;
        peer.kill();
        survivor
            .has_logged(&format!(r#"peer became inactive (message send to peer failed)","{fields}"#))
            .await;
        survivor
            .has_logged(&format!(r#"closed its connection and refused a new one","remote-{fields}"#))
            .await;
    }
    let began = std::time::Instant::now();
    let lines_before = survivor.log().lines().count();
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let mut responses =
        LeaseClient::new(survivor.channel()).lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(responses.message().await.unwrap_err().message(), "etcdserver: no leader");
    let refused = format!("failed to dial {}: Connection refused", cluster.members[0].peer_url);
    for line in ["lost leader", "is starting a new election", &refused] {
        survivor.has_logged(line).await;
    }
    let lines = (survivor.log().lines().count() - lines_before) as u64;
    assert!(lines <= 8 + 2 * began.elapsed().as_secs(), "{lines} lines are not rate-limited");
}

#[tokio::test]
async fn smallest_member_quota_raises_cluster_wide_nospace() {
    let mut cluster = Cluster::of(3, &["--heartbeat-interval=20", "--election-timeout=200"]);
    cluster.members[2].add_flag("--quota-backend-bytes=10000");
    cluster.start_all();
    cluster.members[2].ready().await;
    let member_id = cluster.members[2].inspect().await.unwrap().member;
    let (mut kv, maintenance) =
        (cluster.members[0].kv(), MaintenanceClient::new(cluster.members[0].channel()));
    let alarms = async |request| maintenance.clone().alarm(request).await.unwrap().into_inner().alarms;
    kv.put(put("a", vec![0; 20_000])).await.unwrap();
    let raised = eventually("the alarm", || async { alarms(pb::AlarmRequest::default()).await.pop() }).await;
    assert_eq!(raised, pb::AlarmMember { member_id, alarm: pb::AlarmType::Nospace.into() });
    assert!(kv.put(put("b", "1")).await.unwrap_err().message().contains("database space exceeded"));

    kv.delete_range(pb::DeleteRangeRequest { key: "a".into(), ..Default::default() }).await.unwrap();
    kv.compact(pb::CompactionRequest { revision: 3, physical: true }).await.unwrap();
    let action = pb::alarm_request::AlarmAction::Deactivate.into();
    alarms(pb::AlarmRequest { action, member_id, alarm: raised.alarm }).await;
    // Replaying the WAL exceeds the quota again, but only in the past.
    cluster.members[2].kill();
    cluster.members[2].start();
    cluster.members[2].ready().await;
    cluster.members[2].kv().put(put("b", "1")).await.unwrap();
}
