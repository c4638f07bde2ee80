//! Accidents that give a cluster two histories, or a member two processes. No data may be lost, and at most one side may serve.

use crate::on_call::{ctl, run};
use crate::recovery_steps::{is_whole, recover, replaced, save, wipe, write};
use crate::volumes::{KEYS, copy, fill, mount, refuses_reads, three, unmount, volume};
use detcd::pb::{AlarmRequest, maintenance_client::MaintenanceClient};
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, put};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TWO_HISTORIES: &str = "the cluster has two histories";

async fn alarms(member: &Process) -> usize {
    let list = async || MaintenanceClient::new(member.channel()).alarm(AlarmRequest::default()).await.ok();
    eventually("the alarms", list).await.into_inner().alarms.len()
}

pub(crate) async fn keys(member: &Process) -> i64 {
    eventually("a read", async || member.kv().range(local_range("k")).await.ok()).await.into_inner().count
}

/// Whether it answers even a serializable read within a few seconds.
pub(crate) async fn serves(member: &Process) -> bool {
    timeout(Duration::from_secs(3), keys(member)).await.is_ok()
}

/// Restarts it whenever it exits, as a service manager would.
pub(crate) async fn is_isolated(member: &mut Process) {
    let (dir, names) = (member.data_dir.join("member"), ["conflict", "alarm-due"]);
    eventually("the evidence of a fork", || {
        if member.has_ended() {
            member.start();
        }
        std::future::ready(names.iter().any(|name| dir.join(name).exists()).then_some(()))
    })
    .await;
}

fn stop_all(cluster: &mut Cluster) {
    cluster.kill_all();
}

/// Every path below `dir`, with the time of its last change.
pub(crate) fn contents(dir: &std::path::Path) -> Vec<(std::path::PathBuf, std::time::SystemTime)> {
    let found = dir.symlink_metadata().unwrap();
    let below = found.is_dir().then(|| fs::read_dir(dir).unwrap()).into_iter().flatten();
    let mut all = Vec::from_iter(below.flat_map(|entry| contents(&entry.unwrap().path())));
    all.push((dir.to_owned(), found.modified().unwrap()));
    all.sort();
    all
}

fn swap_with_volume(member: &Process) {
    let other = member.data_dir.with_extension("other");
    fs::rename(&member.data_dir, &other).unwrap();
    fs::rename(volume(member), &member.data_dir).unwrap();
    fs::rename(other, volume(member)).unwrap();
}

/// The stale copies run in the data directories, and the real ones, which have the keys, wait in the volumes.
async fn on_stale_copies() -> Cluster {
    let mut cluster = three(&[]).await;
    stop_all(&mut cluster);
    cluster.members.iter().for_each(|member| copy(&member.data_dir, &volume(member)));
    cluster.start_all();
    fill(&cluster.members[0]).await;
    is_whole(&cluster, KEYS).await;
    write(&cluster.members[2], "other").await;
    stop_all(&mut cluster);
    cluster.members.iter().for_each(swap_with_volume);
    cluster.start_all();
    for _ in 0..3 * KEYS {
        write(&cluster.members[0], "other").await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn original_directories_are_not_overwritten_by_stale_copies() {
    let mut cluster = on_stale_copies().await;
    let leader = cluster.leader().await;
    cluster.members.swap(2, leader);
    let [first, second, _] = &mut cluster.members[..] else { unreachable!() };
    first.kill();
    swap_with_volume(first);
    first.start();
    is_isolated(first).await;
    assert_eq!(alarms(first).await, 2);
    second.kill();
    swap_with_volume(second);
    second.start();
    is_isolated(second).await;
    stop_all(&mut cluster);
    recover(&cluster.members[0], "quorum").unwrap();
    recover(&cluster.members[1], "quorum").unwrap();
    for member in &mut cluster.members[..2] {
        member.start();
        assert_eq!(keys(member).await, KEYS);
        member.kill();
    }
    let stale = &mut cluster.members[2];
    recover(stale, "quorum").unwrap();
    stale.start();
    assert_eq!(keys(stale).await, 0);
    // Besides the alarm for two histories, each isolated member may have one in its name.
    assert!(matches!(alarms(stale).await, 2 | 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_files_are_not_repaired_from_another_history() {
    let mut cluster = on_stale_copies().await;
    let member = &mut cluster.members[0];
    member.kill();
    swap_with_volume(member);
    let path = member.data_dir.join("member/wal/0000000000000001.wal");
    let mut bytes = fs::read(&path).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end - 600] ^= 1;
    bytes[end] ^= 1;
    fs::write(&path, &bytes).unwrap();
    member.start();
    assert!(!member.ended().await.success() && member.log().contains(TWO_HISTORIES), "{}", member.log());
    assert!(fs::read(&path).unwrap() == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_restarted_without_volume_stops_serving_when_peers_return() {
    let mut cluster = Cluster::alone(&[]).await;
    let mut second = cluster.newcomer("m2", &[]);
    ctl(&cluster, &format!("member add m2 --peer-urls={}", second.peer_url)).unwrap();
    second.start();
    fill(&second).await;
    second.kill();
    let founder = &mut cluster.members[0];
    unmount(founder);
    for _ in 0..2 {
        founder.start();
        write(founder, "other").await;
        founder.kill();
    }
    founder.start();
    second.start();
    refuses_reads(founder).await;
    founder.kill();
    mount(founder);
    founder.start();
    write(&second, "other").await;
    assert_eq!((keys(founder).await, alarms(founder).await), (KEYS, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_with_foreign_data_dir_stops_only_itself() {
    let mut cluster = three(&[]).await;
    write(&cluster.members[0], "trial").await;
    cluster.members.iter_mut().for_each(unmount);
    cluster.start_all();
    fill(&cluster.members[0]).await;
    is_whole(&cluster, KEYS).await;
    let [first, second, follower] = &mut cluster.members[..] else { unreachable!() };
    follower.kill();
    swap_with_volume(follower);
    follower.start();
    follower.has_logged(TWO_HISTORIES).await;
    assert!(!serves(follower).await);
    write(first, "other").await;
    assert_eq!(alarms(second).await, 0);
    follower.kill();
    swap_with_volume(follower);
    follower.start();
    assert_eq!(keys(follower).await, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn live_majority_does_not_join_recovered_member() {
    for has_later_writes in [true, false] {
        let mut cluster = three(&["--auto-rejoin"]).await;
        let [leader, follower, recovered] = &mut cluster.members[..] else { unreachable!() };
        fill(if has_later_writes { leader } else { recovered }).await;
        recovered.kill();
        if has_later_writes {
            write(leader, "k-late").await;
        }
        recover(recovered, "quorum --force").unwrap();
        recovered.start();
        refuses_reads(leader).await;
        sleep(Duration::from_secs(2)).await;
        match has_later_writes {
            true => refuses_reads(recovered).await,
            false => _ = write(recovered, "other").await,
        }
        for member in [leader, follower] {
            assert!(!member.has_ended() && replaced(member).is_empty(), "{}", member.log());
            assert_eq!(keys(member).await, KEYS + i64::from(has_later_writes));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_majority_and_recovered_member_both_raise_alarm() {
    let mut cluster = three(&["--auto-rejoin"]).await;
    cluster.members[2].kill();
    fill(&cluster.members[0]).await;
    stop_all(&mut cluster);
    let [first, second, recovered] = &mut cluster.members[..] else { unreachable!() };
    recover(recovered, "quorum").unwrap();
    recovered.start();
    write(recovered, "other").await;
    first.start();
    is_isolated(first).await;
    assert!(!serves(first).await);
    assert_eq!((alarms(first).await, alarms(recovered).await), (2, 0));
    second.start();
    refuses_reads(recovered).await;
    for member in [first, second] {
        refuses_reads(member).await;
        assert!(replaced(member).is_empty(), "{}", member.log());
        assert_eq!(keys(member).await, KEYS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_with_later_entries_stays_with_original_cluster() {
    let mut cluster = three(&["--auto-rejoin", "--initial-cluster-witness=m3"]).await;
    let place = cluster.members.iter().position(|member| member.flags.iter().any(|flag| flag == "--name=m3"));
    cluster.members.swap(2, place.unwrap());
    cluster.members[0].kill();
    fill(&cluster.members[1]).await;
    stop_all(&mut cluster);
    let [recovered, newer, witness] = &mut cluster.members[..] else { unreachable!() };
    recover(recovered, "quorum").unwrap();
    recovered.start();
    write(recovered, "other").await;
    witness.start();
    recovered.has_logged("was removed from this cluster").await;
    // A removed member leaves after one election timeout.
    sleep(Duration::from_secs(3)).await;
    newer.start();
    refuses_reads(recovered).await;
    assert_eq!(keys(newer).await, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_of_running_member_is_fenced() {
    let mut cluster = three(&[]).await;
    let mut twin = cluster.newcomer("twin", &[]);
    let original = &mut cluster.members[2];
    original.kill();
    copy(&original.data_dir, &twin.data_dir);
    original.start();
    write(original, "other").await;
    for _ in 0..2 {
        twin.start();
        assert!(!twin.ended().await.success());
    }
    assert_eq!(
        twin.log().matches("it is a copy, and has run while its original did").count(),
        2,
        "{}",
        twin.log()
    );
    assert!(recover(&twin, "check").unwrap_err().contains("is a copy"));
    fill(&cluster.members[2]).await;
    is_whole(&cluster, KEYS).await;

    // Follow the error's advice to make the copy's host the member.
    let original = &mut cluster.members[2];
    let id = original.inspect().await.unwrap().member;
    original.kill();
    write(&cluster.members[0], "other").await;
    ctl(&cluster, &format!("member update {id:x} --peer-urls={}", twin.peer_url)).unwrap();
    recover(&twin, "join --force").unwrap();
    twin.start();
    write(&twin, "other").await;
    assert_eq!((keys(&twin).await, replaced(&twin).len()), (KEYS, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_cannot_form_quorum_with_minority() {
    let mut cluster = three(&[]).await;
    let mut twin = cluster.newcomer("twin", &[]);
    let [leader, cut_off, original] = &mut cluster.members[..] else { unreachable!() };
    original.kill();
    copy(&original.data_dir, &twin.data_dir);
    original.start();
    write(original, "other").await;
    // Members ping each other every second.
    sleep(Duration::from_secs(5)).await;
    [&*leader, original].iter().for_each(|member| member.signal(Signal::STOP));
    // At its second start, the copy has had more starts than the original, like a member that has moved.
    // Before its third, the peer restarts and forgets the original.
    let partitioned = "could form a quorum with the voters";
    for (start, reason) in
        [(1, "another copy of this data directory has run"), (2, partitioned), (3, partitioned)]
    {
        let earlier_lines = if start > 1 { twin.log().matches(reason).count() } else { 0 };
        if start == 3 {
            cut_off.kill();
            cut_off.start();
        }
        twin.start();
        eventually(reason, async || (twin.log().matches(reason).count() > earlier_lines).then_some(())).await;
        let written = timeout(Duration::from_secs(5), cut_off.kv().put(put("k", ""))).await;
        assert!(!written.is_ok_and(|response| response.is_ok()), "start {start}");
        if start < 3 {
            twin.kill();
        }
    }
    [&*leader, original].iter().for_each(|member| member.signal(Signal::CONT));
    assert!(!twin.ended().await.success() && twin.log().contains("it is a copy"));
    write(original, "other").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_host_of_moved_member_does_not_vote_without_its_entries() {
    let mut cluster = three(&[]).await;
    let mut moved = cluster.newcomer("moved", &[]);
    let [first, lagging, old] = &mut cluster.members[..] else { unreachable!() };
    old.kill();
    copy(&old.data_dir, &moved.data_dir);
    moved.start();
    write(&moved, "other").await;
    lagging.kill();
    fill(&moved).await;
    first.kill();
    old.start();
    assert!(!moved.ended().await.success() && moved.log().contains("it is a copy"));
    old.has_logged("has entries that this one lacks").await;
    lagging.start();
    let written = timeout(Duration::from_secs(5), lagging.kv().put(put("other", ""))).await;
    assert!(!written.is_ok_and(|response| response.is_ok()));
    first.start();
    write(first, "other").await;
    if old.has_ended() {
        old.start();
    }
    write(old, "other").await;
    assert_eq!(alarms(first).await, 0);
    assert_eq!(keys(old).await, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_restored_from_different_file_never_serves() {
    let mut cluster = three(&[]).await;
    write(&cluster.members[0], "other").await;
    let older = save(&cluster.members[0]);
    fill(&cluster.members[1]).await;
    let newer = save(&cluster.members[1]);
    cluster.members.iter_mut().for_each(wipe);
    for (member, file) in cluster.members.iter().zip([&newer, &newer, &older]) {
        let is_shared =
            |flag: &&String| ["--name", "--data-dir", "--initial-"].iter().any(|name| flag.starts_with(name));
        run(detcd().args(["restore", file]).args(member.flags.iter().filter(is_shared))).unwrap();
    }
    let [first, second, odd] = &mut cluster.members[..] else { unreachable!() };
    // These two must not elect each other.
    odd.start();
    first.start();
    first.has_logged(TWO_HISTORIES).await;
    second.start();
    is_isolated(odd).await;
    odd.kill();
    odd.start();
    assert!(!serves(odd).await);
    write(first, "other").await;
    assert_eq!((keys(first).await, alarms(second).await), (KEYS, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_member_is_ready_only_after_majority_agrees() {
    let mut cluster = three(&[]).await;
    let member = &mut cluster.members[2];
    let marker = member.data_dir.join("member/diverged");
    member.kill();
    fs::write(&marker, "").unwrap();
    let refused = run(detcd().args(["convert", "--to-format=4", "--data-dir"]).arg(&member.data_dir));
    assert!(refused.unwrap_err().contains("differs from its peers"));
    member.start();
    member.ready().await;
    eventually("the marker's removal", async || (!marker.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_never_uses_original_wal() {
    let disks = tempfile::tempdir().unwrap();
    let [wal, copied_wal] = ["wal", "copied"].map(|name| disks.path().join(name));
    let flag = |dir: &std::path::Path| format!("--wal-dir={}", dir.display());
    let mut cluster = Cluster::alone(&[&flag(&wal)]).await;
    let mut twin = cluster.newcomer("twin", &[]);
    let original = &mut cluster.members[0];
    fill(original).await;
    original.kill();
    copy(&original.data_dir, &twin.data_dir);
    copy(&wal, &copied_wal);

    twin.start();
    assert!(!twin.ended().await.success() && twin.log().contains("which belongs to data directory"));
    original.start();
    original.ready().await;
    twin.add_flag(&flag(&wal));
    twin.start();
    assert!(!twin.ended().await.success() && twin.log().contains("is locked by another process"));
    original.kill();

    twin.remove_flags("--wal-dir");
    twin.add_flag(&flag(&copied_wal));
    let dirs = [&twin.data_dir, &wal, &copied_wal].map(Clone::clone);
    let before = dirs.each_ref().map(|dir| contents(dir));
    assert!(recover(&twin, "check").unwrap_err().contains(&format!("and revision {}.", KEYS + 1)));
    assert!(dirs.each_ref().map(|dir| contents(dir)) == before, "the check has changed a file");
    twin.start();
    write(&twin, "k-of-the-copy").await;
    twin.kill();
    original.start();
    assert_eq!(keys(original).await, KEYS);

    // A copy can take the place of an original that has run since.
    original.kill();
    let (saved, saved_wal) = (disks.path().join("saved"), disks.path().join("saved-wal"));
    copy(&original.data_dir, &saved);
    copy(&wal, &saved_wal);
    original.start();
    write(original, "k-after-the-copy").await;
    original.kill();
    fs::rename(&original.data_dir, disks.path().join("abandoned")).unwrap();
    copy(&saved, &original.data_dir);
    original.remove_flags("--wal-dir");
    original.add_flag(&flag(&saved_wal));
    original.start();
    assert_eq!(keys(original).await, KEYS);

    // A move needs no more than the new paths.
    original.kill();
    let moved = disks.path().join("moved");
    fs::rename(&saved_wal, &moved).unwrap();
    original.remove_flags("--wal-dir");
    original.add_flag(&flag(&moved));
    original.start();
    original.ready().await;
    original.kv().put(put("k-after-the-move", "")).await.unwrap();
    assert_eq!(keys(original).await, KEYS + 1);

    // The member follows its flag to a complete copy, and rejects the one that it has left.
    original.kill();
    let new_disk = disks.path().join("new");
    copy(&moved, &new_disk);
    for (dir, is_current) in [(&new_disk, true), (&moved, false), (&new_disk, true)] {
        original.remove_flags("--wal-dir");
        original.add_flag(&flag(dir));
        original.start();
        if is_current {
            write(original, "k-on-the-new-disk").await;
            assert_eq!(keys(original).await, KEYS + 2);
            original.kill();
        } else {
            assert!(!original.ended().await.success() && original.log().contains("has another version"));
            fs::remove_dir_all(dir).unwrap();
        }
    }
}
