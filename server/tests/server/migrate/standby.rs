//! A restored cluster keeps its leases until clients use it.

use super::{assert_ends, ctl, done, grant, migrate, restored_from};
use detcd::pb::{self, lease_client::LeaseClient};
use detcd_testkit::{Cluster, Process, eventually, local_range, put};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

const TTL_SECS: i64 = 4;

/// A member with a key on a lease, which is renewed until the second value is dropped.
async fn source_with_live_lease() -> (Cluster, JoinSet<()>) {
    let source = Cluster::alone(&[]).await;
    grant(&source.members[0], 7, TTL_SECS).await;
    let (mut leases, mut renewing) = (LeaseClient::new(source.members[0].channel()), JoinSet::new());
    renewing.spawn(async move {
        loop {
            if let Ok(responses) =
                leases.lease_keep_alive(tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 })).await
            {
                _ = responses.into_inner().message().await;
            }
            sleep(Duration::from_millis(300)).await;
        }
    });
    ctl(&source.members[0], "put service 1 --lease=7");
    (source, renewing)
}

async fn expires(member: &Process) {
    let is_gone = || async {
        (member.kv().range(local_range("service")).await.ok()?.into_inner().count == 0).then_some(())
    };
    eventually("the lease to expire", is_gone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_after_lease_ttl_succeeds_and_ends_standby() {
    let (source, _renewing) = source_with_live_lease().await;
    let mut target = restored_from(&source.members[0], 1, &[]).await;
    let (source, target) = (&source.members[0], &mut target.members[0]);
    target.kill();
    target.start();
    target.ready().await;
    sleep(Duration::from_secs(TTL_SECS as u64 + 3)).await;
    assert_ends(migrate(source, target, &["--dry-run"]), true, "histories match").await;
    ctl(source, "put new 1");
    assert!(!target.log().contains("standby ended"));
    assert_ends(migrate(source, target, &["--once"]), true, "2 keys, 1 leases").await;
    target.has_logged("standby ended").await;
    assert!(!target.data_dir.join("standby").exists());
    expires(target).await;
    assert_ends(migrate(source, target, &["--once"]), false, "its lease may have expired there").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_clients_pause_or_end_standby() {
    let (source, _renewing) = source_with_live_lease().await;
    for writes in [false, true] {
        let target =
            restored_from(&source.members[0], 3, &["--heartbeat-interval=50", "--election-timeout=500"])
                .await;
        let leader = target.leader().await;
        let (leader, follower) = (&target.members[leader], &target.members[(leader + 1) % 3]);
        if writes {
            ctl(follower, "put a 1");
            leader.has_logged("standby ended").await;
        } else {
            expires(follower).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_expiry_is_not_attributed_to_clients() {
    let source = Cluster::alone(&[]).await;
    let source = &source.members[0];
    // For half a minute, no second passes without an expiry.
    for id in 1..=90 {
        grant(source, id, 3 + id % 30).await;
        source.kv().put(pb::PutRequest { lease: id, ..put(format!("key{id}"), "") }).await.unwrap();
        sleep(Duration::from_millis(if id % 30 == 0 { 330 } else { 0 })).await;
    }
    let target = restored_from(source, 1, &[]).await;
    let (succeeded, log) = done(migrate(source, &target.members[0], &["--once"])).await;
    assert!(succeeded || log.contains("leases keep expiring"), "{log}");
}
