//! A quorum that is lost for good: the member that is left goes on as a cluster of its own, by `--force-new-cluster`.

use super::changes::{QUICK, add};
use super::watch;
use detcd::pb::auth_client::AuthClient;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::{self, WatchResponse};
use detcd_testkit::{Cluster, Process, eventually, local_range, put};
use std::fs;

const FLAG: &str = "--force-new-cluster";
/// How far a survivor's revision is moved on.
const SKIPPED: i64 = 1_000_000_000;

/// Three members with 50 keys, a lease and a user, all killed: the one that is left, and the two others.
async fn lost_quorum() -> (Cluster, [Process; 2]) {
    let mut cluster = Cluster::of_three(&["--bcrypt-cost=4"]).await;
    let member = &cluster.members[0];
    let mut leases = LeaseClient::new(member.channel());
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 100_000 }).await.unwrap();
    for key in 0..50 {
        member
            .kv()
            .put(pb::PutRequest { lease: 7 * (key % 2), ..put(format!("key{key}"), "v") })
            .await
            .unwrap();
    }
    let alice = pb::AuthUserAddRequest { name: "alice".into(), password: "x".into(), ..Default::default() };
    AuthClient::new(member.channel()).user_add(alice).await.unwrap();
    // All have all of it, so whoever is left does.
    cluster.agreed().await;
    cluster.kill_all();
    let others = [cluster.members.remove(0), cluster.members.remove(0)];
    (cluster, others)
}

async fn survive(member: &mut Process) {
    member.add_flag(FLAG);
    member.start();
    member.ready().await;
    member.remove_flags(FLAG);
}

/// The first answers to a watch from this revision on, up to its end.
async fn watched(member: &Process, start_revision: i64) -> WatchResponse {
    let mut answers = watch(member, "key1", start_revision).await;
    loop {
        let answer = answers.message().await.unwrap().unwrap();
        if answer.canceled {
            return answer;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_keeps_all_data_and_can_add_members() {
    let (mut cluster, others) = lost_quorum().await;
    for lost in others {
        fs::remove_dir_all(&lost.data_dir).unwrap();
    }
    let member = &mut cluster.members[0];
    survive(member).await;
    let found =
        member.kv().range(pb::RangeRequest { serializable: false, ..local_range("key") }).await.unwrap();
    assert_eq!((found.get_ref().count, member.revision().await), (50, 51 + SKIPPED));
    let mut leases = LeaseClient::new(member.channel());
    let lease = leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: true }).await.unwrap();
    assert_eq!(lease.into_inner().keys.len(), 25);
    let users = AuthClient::new(member.channel()).user_list(pb::AuthUserListRequest {}).await.unwrap();
    assert_eq!(users.into_inner().users, ["alice"]);
    // Revisions that the survivor had, and such as the others may have had.
    for start in [2, 51, 52, 1000] {
        assert_eq!(watched(member, start).await.compact_revision, 51 + SKIPPED, "from {start}");
    }
    member.kv().put(put("key-new", "v")).await.unwrap();
    let log = member.log();
    assert!(log.contains("this member continues as a single-member cluster"), "{log}");
    assert_eq!(log.matches("\"msg\":\"removed member\"").count(), 2, "{log}");

    // Once more with the flag: it is alone already.
    member.kill();
    survive(member).await;
    assert_eq!(member.revision().await, 52 + SKIPPED);
    assert!(member.log().contains("--force-new-cluster changed nothing"), "{}", member.log());

    let mut new = cluster.newcomer("m4", &QUICK);
    add(&cluster.members[0], &new).await;
    new.start();
    new.ready().await;
    cluster.members.push(new);
    eventually("a put", || async { cluster.members[1].kv().put(put("key-4", "v")).await.ok().map(drop) })
        .await;
    cluster.agreed().await;
    assert_eq!(cluster.members[1].kv().range(local_range("key")).await.unwrap().into_inner().count, 52);
}

/// They return one at a time. Together they could elect a leader before they reach the survivor, which `histories` tests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_peers_are_rejected_when_they_return() {
    let (mut cluster, mut others) = lost_quorum().await;
    let member = &mut cluster.members[0];
    survive(member).await;
    for lost in &mut others {
        lost.start();
        assert_eq!(lost.ended().await.code(), Some(0));
        assert!(
            lost.log().contains("the member has been permanently removed from the cluster"),
            "{}",
            lost.log()
        );
        // Not even as a survivor of its own.
        lost.add_flag(FLAG);
        lost.start();
        assert_eq!(lost.ended().await.code(), Some(1));
    }
    assert_eq!(member.revision().await, 51 + SKIPPED);
    member.kv().put(put("key-new", "v")).await.unwrap();
}

#[tokio::test]
async fn force_new_cluster_is_ignored_without_data() {
    let cluster = Cluster::alone(&[FLAG]).await;
    let member = &cluster.members[0];
    assert_eq!(member.revision().await, 1);
    assert!(member.log().contains("--force-new-cluster is ignored"), "{}", member.log());
}
