//! Who may join, by what `--initial-cluster` says and what the cluster knows.

use super::changes::{AT_ONCE, QUICK, add, id_of, remove};
use detcd_testkit::{Cluster, Process, eventually, local_range, put};
use std::fs;
use std::time::Duration;
use tokio::sync::watch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_grows_under_load_and_restarts() {
    let mut cluster = Cluster::alone(&QUICK).await;
    let (stop, stopped) = watch::channel(false);
    let mut kv = cluster.members[0].kv();
    let puts = tokio::spawn(async move {
        let mut acknowledged = 0;
        // One after the other they would take the processors that those who join need.
        let mut turn = tokio::time::interval(Duration::from_millis(2));
        while !*stopped.borrow() {
            turn.tick().await;
            // One that is refused, as while nobody leads, is another one's turn.
            if kv.put(put(format!("key{acknowledged:06}"), "value")).await.is_ok() {
                acknowledged += 1;
            }
        }
        acknowledged
    });
    for name in ["m2", "m3"] {
        let mut new = cluster.newcomer(name, &QUICK);
        add(&cluster.members[0], &new).await;
        new.start();
        new.ready().await;
        cluster.members.push(new);
    }
    stop.send_replace(true);
    let acknowledged: i64 = puts.await.unwrap();
    cluster.agreed().await;
    // They find each other again by what they know, whatever the flags of their first starts say.
    cluster.kill_all();
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
        assert!(!member.log().contains("ignored a flag"), "{}", member.log());
    }
    eventually("a put", || async { cluster.members[2].kv().put(put("later", "x")).await.ok().map(drop) })
        .await;
    cluster.agreed().await;
    let held = cluster.members[2].kv().range(local_range("key")).await.unwrap().into_inner().count;
    assert!(acknowledged > 10 && held >= acknowledged, "{held} of {acknowledged}");
}

/// The process ends at once, says so, and has written nothing.
async fn is_refused(member: &mut Process, says: &str) {
    member.start();
    let (status, log) = (member.ended().await, member.log());
    let last = log.lines().last().unwrap_or_default();
    assert_eq!(status.code(), Some(1), "{last}");
    assert!(last.contains(says), "{says:?} was expected, {last}");
    assert!(!member.data_dir.exists(), "something was written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_requires_matching_initial_cluster() {
    let flags = [&QUICK[..], &[AT_ONCE]].concat();
    let mut cluster = Cluster::of(2, &flags);
    cluster.start_all();
    cluster.members[0].ready().await;
    let mut new = cluster.newcomer("m3", &flags);
    is_refused(&mut new, "member count is unequal").await;
    add(&cluster.members[0], &new).await;
    let listed = |member: &Process| format!("{}={}", member.name, member.peer_url);
    let (first, second, own) = (listed(&cluster.members[0]), listed(&cluster.members[1]), listed(&new));
    for (list, says) in [
        (format!("{first},{own}"), "member count is unequal"),
        (format!("{first},m2=http://127.0.0.1:1,{own}"), "PeerURLs: no match found for existing member ("),
        (format!("{first},{second},m4={}", new.peer_url), "couldn't find local name \\\"m3\\\""),
    ] {
        new.remove_flags("--initial-cluster=");
        new.add_flag(&format!("--initial-cluster={list}"));
        is_refused(&mut new, says).await;
    }
    new.remove_flags("--initial-cluster=");
    new.add_flag(&format!("--initial-cluster={first},{second},{own}"));
    new.start();
    new.ready().await;
}

/// A member that lost its data directory can neither bootstrap nor join under its old ID. It must be
/// replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_cannot_reuse_its_id() {
    let mut cluster = Cluster::of_three(&[AT_ONCE]).await;
    let mut member = cluster.members.remove(2);
    member.kill();
    fs::remove_dir_all(&member.data_dir).unwrap();
    for state in ["new", "existing"] {
        member.add_flag(&format!("--initial-cluster-state={state}"));
        is_refused(&mut member, "has already been bootstrapped").await;
    }
    let through = &cluster.members[0];
    remove(through, id_of(&member, through).await).await;
    add(through, &member).await;
    member.start();
    member.ready().await;
}
