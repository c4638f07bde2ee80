//! What becomes of a member that was removed, and of one that is reached elsewhere.

use super::changes::{AT_ONCE, QUICK, add, id_of, move_to, remove};
use detcd_testkit::{Cluster, Process, eventually, free_port, put};

/// The process ends in order; started again, it is refused.
async fn has_left(member: &mut Process) {
    assert_eq!(member.ended().await.code(), Some(0), "it is not to be started again");
    let log = member.log();
    for line in [
        "the member has been permanently removed from the cluster",
        "data-dir used by this member must be removed",
        "closed etcd server",
    ] {
        assert!(log.contains(line), "no {line:?} in {log}");
    }
    member.start();
    assert_eq!(member.ended().await.code(), Some(1));
    let (log, dir) = (member.log(), member.data_dir.display().to_string());
    let last = log.lines().last().unwrap();
    assert!(
        last.contains(&format!("data directory {dir} belongs to member"))
            && last.contains("delete its data directory"),
        "{last}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_and_follower_can_be_removed() {
    let mut cluster = Cluster::of_three(&[AT_ONCE]).await;
    let leader = cluster.leader().await;
    let mut member = cluster.members.remove(leader);
    remove(&cluster.members[0], id_of(&member, &member).await).await;
    has_left(&mut member).await;
    let mut follower = cluster.members.remove(1 - cluster.leader().await);
    let last = &cluster.members[0];
    remove(last, id_of(&follower, last).await).await;
    has_left(&mut follower).await;
    eventually("a put", || async { last.kv().put(put("key", "value")).await.ok().map(drop) }).await;
    let removed = last.log().lines().filter(|line| line.contains("\"msg\":\"removed member\"")).count();
    assert_eq!(removed, 2, "{}", last.log());
}

/// The other members have restarted since the removal, so they can learn its address only from its own
/// messages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_removed_while_down_exits_after_restart() {
    let mut cluster = Cluster::of_three(&[]).await;
    let mut member = cluster.members.remove(2);
    member.kill();
    remove(&cluster.members[0], id_of(&member, &cluster.members[0]).await).await;
    cluster.kill_all();
    cluster.start_all();
    cluster.members[0].ready().await;
    member.start();
    has_left(&mut member).await;
}

/// All other members were replaced while it was down, so its stored membership lists no running peer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_member_follows_unknown_leader() {
    // With one of three down the next one is refused, as both others would have to wait for it.
    let flags = [&QUICK[..], &[AT_ONCE]].concat();
    let mut cluster = Cluster::of_three(&flags).await;
    cluster.members[2].kill();
    for name in ["m4", "m5"] {
        let mut new = cluster.newcomer(name, &flags);
        add(&cluster.members[0], &new).await;
        new.start();
        new.ready().await;
        cluster.members.push(new);
    }
    for mut member in cluster.members.drain(..2).collect::<Vec<_>>() {
        let through = &cluster.members[1];
        remove(through, id_of(&member, through).await).await;
        assert_eq!(member.ended().await.code(), Some(0));
    }
    cluster.start_all();
    cluster.members[0].ready().await;
    cluster.members[0].kv().put(put("key", "value")).await.unwrap();
    cluster.agreed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_peer_url_can_be_updated() {
    let mut cluster = Cluster::of_three(&[]).await;
    let url = format!("http://127.0.0.1:{}", free_port());
    let id = id_of(&cluster.members[1], &cluster.members[0]).await;
    move_to(&cluster.members[0], id, &url).await;
    let member = &mut cluster.members[1];
    member.kill();
    member.remove_flags("--listen-peer-urls=");
    member.add_flag(&format!("--listen-peer-urls={url}"));
    member.peer_url = url;
    member.start();
    member.ready().await;
    cluster.members[0].kv().put(put("key", "value")).await.unwrap();
    cluster.agreed().await;
    assert!(cluster.members[0].log().contains("\"msg\":\"updated member\""));
}
