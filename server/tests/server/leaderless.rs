//! Clients of a member that has lost the others: whose stream needs a leader is told, and nobody is answered by what is left
//! who asked for more than that.

use detcd::pb;
use detcd::pb::auth_client::AuthClient;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::v3electionpb::election_client::ElectionClient;
use detcd::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use detcd_testkit::{Cluster, PATIENCE, eventually, local_range};
use std::time::Duration;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::{Code, Request, Status};

fn needing_a_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

/// For who does not wait long.
fn hurried<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_millis(300));
    request
}

fn is_unanswered<T>(answer: Result<T, Status>) -> bool {
    let code = answer.map_or_else(|status| status.code(), |_| Code::Ok);
    [Code::DeadlineExceeded, Code::Cancelled, Code::Unavailable].contains(&code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn require_leader_streams_end_on_leader_loss() {
    let mut cluster = Cluster::of_three(&[]).await;
    let channel = cluster.members[0].channel();
    let mut leases = LeaseClient::new(channel.clone());
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 1000 }).await.unwrap();
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 }).chain(tokio_stream::pending());
    let mut renewed = leases.lease_keep_alive(needing_a_leader(renewal)).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 1000);
    let mut elections = ElectionClient::new(channel.clone());
    let candidate = CampaignRequest { name: "who".into(), lease: 7, value: "one".into() };
    elections.campaign(candidate).await.unwrap();
    let observer = needing_a_leader(LeaderRequest { name: "who".into() });
    let mut observed = elections.observe(observer).await.unwrap().into_inner();
    assert_eq!(observed.message().await.unwrap().unwrap().kv.unwrap().value(), b"one");

    cluster.members[1].kill();
    cluster.members[2].kill();
    let renewal = timeout(PATIENCE, renewed.message()).await.expect("its end in time").map(drop);
    let observation = timeout(PATIENCE, observed.message()).await.expect("its end in time").map(drop);
    for refusal in [renewal.unwrap_err(), observation.unwrap_err()] {
        assert_eq!((refusal.code(), refusal.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_local_reads_succeed_without_leader() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    let left = &cluster.members[0];
    eventually("it to miss its leader", || async { (left.status().await?.leader == 0).then_some(()) }).await;
    let range = |serializable| pb::RangeRequest { serializable, ..local_range("a") };
    for local in [false, true] {
        let refusal = left.kv().range(needing_a_leader(range(local))).await.unwrap_err();
        assert_eq!((refusal.code(), refusal.message()), (Code::Unavailable, "etcdserver: no leader"));
    }
    left.kv().range(range(true)).await.unwrap();
    let status = left.status().await.unwrap();
    assert_eq!(status.errors, ["etcdserver: no leader"]);

    let [mut members, mut latest] = [left, left].map(|member| ClusterClient::new(member.channel()));
    let known = members.member_list(pb::MemberListRequest { linearizable: false }).await.unwrap();
    assert_eq!(known.into_inner().members.len(), 3);
    let (mut kv, mut auth) = (left.kv(), AuthClient::new(left.channel()));
    let (latest, found, token) = tokio::join!(
        latest.member_list(hurried(pb::MemberListRequest { linearizable: true })),
        kv.range(hurried(range(false))),
        // Not even that nobody has to log in.
        auth.authenticate(hurried(pb::AuthenticateRequest::default())),
    );
    assert!(is_unanswered(latest) && is_unanswered(found) && is_unanswered(token));
}
