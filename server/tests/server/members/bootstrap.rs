//! Members that lost their data must not bootstrap an empty cluster beside the member that still has it.

use super::add_learner;
use crate::connections::http_requests::{address, get, say};
use detcd_testkit::{Cluster, Process};
use rustix::process::Signal;
use std::time::Duration;
use tokio::net::TcpStream;

fn wipe_two(cluster: &mut Cluster) {
    for member in &mut cluster.members[..2] {
        member.kill();
        std::fs::remove_dir_all(&member.data_dir).unwrap();
    }
    cluster.members[..2].iter_mut().for_each(|member| member.start());
}

async fn assert_both_exit(cluster: &mut Cluster) {
    for member in &mut cluster.members[..2] {
        assert_eq!(member.ended().await.code(), Some(1));
        assert!(
            member.log().contains("has already been bootstrapped")
                && !member.data_dir.join("member").exists()
        );
    }
}

/// A member reports an empty member list only while it waits for the other initial members to respond.
async fn is_waiting(member: &Process) -> bool {
    let Ok(stream) = TcpStream::connect(address(&member.peer_url)).await else { return false };
    say(stream, &get("/members")).await.body.trim() == "[]"
}

#[tokio::test]
async fn bootstrap_waits_for_slow_survivor() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.agreed().await;
    cluster.members[2].signal(Signal::STOP);
    wipe_two(&mut cluster);
    for member in &cluster.members[..2] {
        detcd_testkit::eventually("the member to wait", || async { is_waiting(member).await.then_some(()) })
            .await;
    }
    // The survivor's delay. It is longer than an election timeout, and shorter than the timeout of the request.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    for member in &cluster.members[..2] {
        assert!(is_waiting(member).await, "{}", member.log());
    }
    cluster.members[2].signal(Signal::CONT);
    assert_both_exit(&mut cluster).await;
}

#[tokio::test]
async fn strict_bootstrap_waits_for_unreachable_survivor() {
    let mut cluster = Cluster::of_three(&["--strict-bootstrap"]).await;
    // The write makes the commit index of the members' attributes durable.
    cluster.members[2].kv().put(detcd_testkit::put("a", "1")).await.unwrap();
    cluster.members[2].kill();
    let waits = |cluster: &Cluster| cluster.members[0].log().matches("waiting for every member").count();
    let before = waits(&cluster);
    wipe_two(&mut cluster);
    detcd_testkit::eventually("three attempts", || async { (waits(&cluster) >= before + 3).then_some(()) })
        .await;
    cluster.members[2].start();
    assert_both_exit(&mut cluster).await;
}

#[tokio::test]
async fn strict_bootstrap_joins_existing_cluster_after_member_add() {
    let cluster = Cluster::alone(&["--strict-bootstrap"]).await;
    let mut learner = cluster.newcomer("m2", &["--initial-cluster-state=new", "--strict-bootstrap"]);
    let added = add_learner(&cluster.members[0], &learner.peer_url).await.unwrap();
    learner.start();
    learner.ready().await;
    assert_eq!(learner.inspect().await.unwrap().member, added.member.unwrap().id);
}
