//! Accidents with volumes and disk images. A rename stands for a mount, which needs privileges.

use crate::on_call::{ctl, run};
use crate::recovery_steps::{is_whole, join, recover, replaced, save, wipe, write};
use detcd::pb::RangeRequest;
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, put};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(crate) const KEYS: i64 = 20;
const MOVED: &str = "is no longer the directory that this member opened";

pub(crate) fn volume(member: &Process) -> PathBuf {
    member.data_dir.with_extension("volume")
}

pub(crate) fn unmount(member: &mut Process) {
    member.kill();
    fs::rename(&member.data_dir, volume(member)).unwrap();
}

pub(crate) fn mount(member: &Process) {
    _ = fs::rename(&member.data_dir, member.data_dir.with_extension("hidden"));
    fs::rename(volume(member), &member.data_dir).unwrap();
}

pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Leaves an image for `mount`. The member then restarts and writes, so the image has an older boot count too.
async fn take_image(member: &mut Process) {
    member.kill();
    copy(&member.data_dir, &volume(member));
    for _ in 0..4 {
        member.start();
        member.ready().await;
        member.kill();
    }
    member.start();
    write(member, "other").await;
}

/// Its releases would ignore the markers, so a stopped member can be converted to format 3 only while it has none.
fn converts_to_format_3(member: &Process) -> bool {
    run(detcd().args(["convert", "--to-format=3", "--data-dir"]).arg(&member.data_dir)).is_ok()
}

pub(crate) async fn fill(member: &Process) {
    for key in 0..KEYS {
        eventually("a put", async || member.kv().put(put(format!("k{key}"), vec![1; 200])).await.ok()).await;
    }
}

pub(crate) async fn refuses_reads(member: &Process) {
    let read = async || member.kv().range(RangeRequest { serializable: false, ..local_range("k") }).await;
    eventually("the alarm", async || {
        read().await.err().filter(|error| error.message().contains("corrupt cluster"))
    })
    .await;
}

/// The leader comes first.
pub(crate) async fn three(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::of_three(flags).await;
    is_whole(&cluster, 0).await;
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    cluster
}

/// The last two members must wait for the first, which is down and alone has the keys.
async fn keys_survive(mut cluster: Cluster) {
    cluster.members[2].start();
    sleep(Duration::from_secs(4)).await;
    cluster.members[0].start();
    write(&cluster.members[1], "other").await;
    is_whole(&cluster, KEYS).await;
    cluster.kill_all();
    assert!(cluster.members.iter().all(converts_to_format_3));
}

#[tokio::test(flavor = "multi_thread")]
async fn member_acknowledges_nothing_after_data_dir_is_swapped() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    take_image(member).await;
    mount(member);
    member.kv().put(put("k", "")).await.unwrap_err();
    assert!(!member.ended().await.success() && member.log().contains(MOVED));
}

#[tokio::test(flavor = "multi_thread")]
async fn member_rejoins_again_when_its_volume_returns() {
    let mut cluster = three(&["--auto-rejoin"]).await;
    unmount(&mut cluster.members[1]);
    cluster.members[1].start();
    fill(&cluster.members[0]).await;
    is_whole(&cluster, KEYS).await;
    let member = &mut cluster.members[1];
    mount(member);
    assert!(!member.ended().await.success() && member.log().contains(MOVED));
    member.start();
    is_whole(&cluster, KEYS).await;
    assert_eq!(replaced(&cluster.members[1]).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_awaiting_quorum_resume_from_late_volumes() {
    let mut cluster = three(&["--auto-rejoin"]).await;
    fill(&cluster.members[0]).await;
    cluster.members[1..].iter_mut().for_each(unmount);
    for member in &mut cluster.members[1..] {
        member.start();
        member.has_logged("asking the other members for a place").await;
    }
    cluster.members[1..].iter().for_each(mount);
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_tail_lost_after_clean_stop_is_repaired_before_voting() {
    for filler in [0xa5, 0] {
        let mut cluster = three(&[]).await;
        let [leader, member, lagging] = &mut cluster.members[..] else { unreachable!() };
        lagging.kill();
        fill(leader).await;
        member.ask_to_stop();
        member.ended().await;
        leader.kill();
        let path = member.data_dir.join("member/wal/0000000000000001.wal");
        let mut bytes = fs::read(&path).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        bytes[end - 4095..=end].fill(filler);
        fs::write(path, bytes).unwrap();
        member.start();
        keys_survive(cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_on_stale_image_persists_lost_entries_marker() {
    // The leader must keep its term while the member restarts.
    let mut cluster = three(&["--election-timeout=1500"]).await;
    let [leader, member, lagging] = &mut cluster.members[..] else { unreachable!() };
    take_image(member).await;
    lagging.kill();
    fill(leader).await;
    member.kill();
    mount(member);
    member.start();
    member.has_logged("acknowledged entries are missing").await;
    leader.kill();
    member.kill();
    assert!(member.data_dir.join("member/lost-entries").exists() && !converts_to_format_3(member));
    let refused =
        run(detcd().args(["convert", "--to-format=2", "--data-dir"]).arg(&member.data_dir)).unwrap_err();
    assert!(refused.contains("lacks acknowledged entries"), "{refused}");
    member.start();
    keys_survive(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn intact_member_keeps_history_and_raises_alarm_on_fork() {
    let mut cluster = three(&[]).await;
    let [intact, member, lagging] = &mut cluster.members[..] else { unreachable!() };
    take_image(member).await;
    lagging.kill();
    fill(intact).await;
    intact.kill();
    member.kill();
    // No running member can tell that this is an old image.
    mount(member);
    member.start();
    lagging.start();
    write(member, "other").await;

    intact.start();
    refuses_reads(member).await;
    let is_rejected = async || {
        lagging
            .kv()
            .put(put("other", ""))
            .await
            .err()
            .filter(|error| error.message().contains("corrupt cluster"))
    };
    eventually("the alarm", is_rejected).await;
    intact.has_logged("the cluster has two histories").await;
    let read = timeout(
        Duration::from_secs(1),
        intact.kv().range(RangeRequest { serializable: false, ..local_range("k") }),
    )
    .await;
    assert!(!matches!(read, Ok(Ok(_))), "{read:?}");

    let report = ctl(&cluster, "doctor --interval 1s").unwrap_err();
    assert!(report.contains("CRITICAL split_cluster on"), "{report}");

    // It remembers that without any peer.
    cluster.kill_all();
    let intact = &mut cluster.members[0];
    assert!(intact.data_dir.join("member/conflict").exists());
    intact.start();
    eventually("the second report", async || {
        (intact.log().matches("so this member serves no requests").count() == 2).then_some(())
    })
    .await;
    let refused = timeout(Duration::from_secs(5), intact.kv().range(local_range("k"))).await;
    assert!(refused.expect("it responds").unwrap_err().message().contains("corrupt cluster"));
    intact.kill();
    assert!(!converts_to_format_3(intact));
    recover(intact, "quorum").unwrap();
    assert!(converts_to_format_3(intact));
    cluster.members[0].start();
    cluster.members[1..].iter_mut().for_each(join);
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rebootstrapped_cluster_recovers_when_all_volumes_return() {
    let mut cluster = three(&["--auto-rejoin"]).await;
    fill(&cluster.members[0]).await;
    cluster.members.iter_mut().for_each(unmount);
    cluster.start_all();
    is_whole(&cluster, 0).await;
    for place in 0..3 {
        cluster.members[place].kill();
        mount(&cluster.members[place]);
        cluster.members[place].start();
        if place == 0 {
            // Nothing tells this apart from a trial's directory under the mount point.
            cluster.members[0].has_logged("the cluster has two histories").await;
        }
    }
    write(&cluster.members[2], "other").await;
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rebootstrapped_majority_stops_serving_on_contact_with_intact_member() {
    let mut cluster = three(&[]).await;
    fill(&cluster.members[0]).await;
    cluster.members[0].kill();
    cluster.members[1..].iter_mut().for_each(unmount);
    cluster.members[1..].iter_mut().for_each(Process::start);
    write(&cluster.members[1], "other").await;
    cluster.members[0].start();
    refuses_reads(&cluster.members[1]).await;
    for member in &mut cluster.members[1..] {
        member.kill();
        mount(member);
        member.start();
    }
    write(&cluster.members[2], "other").await;
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_of_grown_cluster_serves_nothing_without_its_volume() {
    let mut cluster = Cluster::alone(&[]).await;
    let mut second = cluster.newcomer("m2", &[]);
    ctl(&cluster, &format!("member add m2 --peer-urls={}", second.peer_url)).unwrap();
    second.start();
    fill(&second).await;
    unmount(&mut cluster.members[0]);
    cluster.members[0].start();
    refuses_reads(&cluster.members[0]).await;
    cluster.members[0].has_logged("no record of its addition").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn separate_wal_survives_rejoin_and_late_mount_is_detected() {
    let mut cluster = Cluster::of(3, &["--auto-rejoin"]);
    let wal = cluster.members[1].data_dir.with_extension("wal");
    cluster.members[1].add_flag(&format!("--wal-dir={}", wal.display()));
    cluster.start_all();
    fill(&cluster.members[1]).await;
    is_whole(&cluster, KEYS).await;
    wipe(&mut cluster.members[1]);
    cluster.members[1].start();
    is_whole(&cluster, KEYS).await;
    assert!(wal.join("0000000000000001.wal").exists());

    let member = &mut cluster.members[1];
    take_image(member).await;
    mount(member);
    assert!(!member.ended().await.success() && member.log().contains(MOVED));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_members_are_repaired_at_once() {
    let mut cluster = Cluster::of(5, &[]);
    cluster.start_all();
    for member in &mut cluster.members[..2] {
        fill(member).await;
        member.kill();
        fs::write(member.data_dir.join("member/lost-entries"), "").unwrap();
    }
    cluster.members[..2].iter_mut().for_each(Process::start);
    for member in &cluster.members[..2] {
        write(member, "other").await;
        assert_eq!(member.kv().range(local_range("k")).await.unwrap().into_inner().count, KEYS);
    }
}

/// Stops all members, wipes them, and restores the first with the flags that they were founded with.
async fn restore_first(flags: &[&str]) -> Cluster {
    let mut cluster = three(flags).await;
    fill(&cluster.members[0]).await;
    let file = save(&cluster.members[0]);
    cluster.members.iter_mut().for_each(wipe);
    let is_shared =
        |flag: &&String| ["--name", "--data-dir", "--initial-"].iter().any(|name| flag.starts_with(name));
    run(detcd().args(["restore", &file]).args(cluster.members[0].flags.iter().filter(is_shared))).unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_members_fetch_data_from_restored_member() {
    let mut cluster = restore_first(&["--auto-rejoin"]).await;
    cluster.start_all();
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_bootstrapped_before_restored_peer_fetches_its_data() {
    let mut cluster = restore_first(&[]).await;
    cluster.members[1].start();
    eventually("the directory", async || cluster.members[1].data_dir.join("member").exists().then_some(()))
        .await;
    cluster.members[0].start();
    write(&cluster.members[1], "other").await;
    cluster.members[2].start();
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cloned_volume_of_another_member_is_rejected() {
    let mut cluster = three(&[]).await;
    fill(&cluster.members[0]).await;
    let [_, original, member] = &mut cluster.members[..] else { unreachable!() };
    take_image(original).await;
    unmount(member);
    fs::rename(volume(original), &member.data_dir).unwrap();
    member.start();
    assert!(!member.ended().await.success() && member.log().contains("attach this machine's own volume"));
    mount(member);
    member.start();
    is_whole(&cluster, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_member_waits_for_peers_to_rejoin() {
    let mut cluster = three(&["--auto-rejoin"]).await;
    unmount(&mut cluster.members[1]);
    cluster.members[1].start();
    fill(&cluster.members[1]).await;
    is_whole(&cluster, KEYS).await;
    cluster.kill_all();
    let member = &mut cluster.members[1];
    mount(member);
    // As a member leaves it that has learned of its removal.
    fs::write(member.data_dir.join("member/removed"), "").unwrap();
    member.start();
    member.has_logged("failed to get cluster response").await;
    cluster.members[0].start();
    cluster.members[2].start();
    is_whole(&cluster, KEYS).await;
    assert_eq!(replaced(&cluster.members[1]).len(), 1);
}
