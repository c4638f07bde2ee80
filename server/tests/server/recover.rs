//! `detcd recover`, and starts after a recovery. The drill runs the same commands on packaged hosts, with real clients.

use crate::histories::{contents, is_isolated, keys, serves};
use crate::on_call::{ctl, run};
use crate::recovery_steps::{is_whole, join, recover, replaced, save, wipe, write};
use crate::volumes::{mount, refuses_reads, three, unmount};
use detcd::disk::data_dir::DataDir;
use detcd::pb::{MemberListRequest, MemberRemoveRequest, RangeRequest, cluster_client::ClusterClient};
use detcd_engine::raft::LogRecord;
use detcd_engine::wal;
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, put};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

#[track_caller]
fn refuses(member: &Process, line: &str, cause: &str) {
    let before = replaced(member);
    let error = recover(member, line).unwrap_err();
    assert!(error.contains(cause) && replaced(member) == before, "{error}");
}

fn join_by_force(member: &mut Process) {
    recover(member, "join --force").unwrap();
    member.start();
}

async fn survives_each_disaster(mut cluster: Cluster) {
    cluster.start_all();
    write(&cluster.members[0], "k1").await;
    is_whole(&cluster, 1).await;
    let restore = format!("restore {}", save(&cluster.members[0]));

    refuses(&cluster.members[1], "join", "stop the member first");
    cluster.members[1].kill();
    refuses(&cluster.members[1], "quorum", "another member is running");
    refuses(&cluster.members[1], &restore, "another member is running");
    assert!(recover(&cluster.members[1], "join").unwrap().contains("already a member"));
    wipe(&mut cluster.members[1]);
    join(&mut cluster.members[1]);
    is_whole(&cluster, 1).await;

    let mut seen = write(&cluster.members[0], "k2").await;
    let check = |dir: &Path| run(detcd().args(["recover", "check", "--", "--data-dir"]).arg(dir)).unwrap();
    // The second restore has no trace of the first.
    for (line, is_wiped, keys) in [("quorum", false, 2), (&restore, false, 1), (&restore, true, 1)] {
        cluster.kill_all();
        if is_wiped {
            cluster.members.iter_mut().for_each(wipe);
        }
        refuses(&cluster.members[1], "join --timeout 1s", "no other member responds");
        let first = &mut cluster.members[0];
        let before = replaced(first);
        recover(first, &format!("{line} --dry-run")).unwrap();
        assert_eq!(replaced(first), before);
        recover(first, line).unwrap();
        let revision = format!("revision {}.", seen.revision);
        assert_eq!(
            replaced(first).iter().filter(|dir| check(dir).contains(&revision)).count(),
            usize::from(!is_wiped)
        );
        if line == "quorum" {
            assert!(recover(first, line).unwrap().contains("already the only voter"));
            // The other members keep their places.
            assert!(recover(first, "quorum --force").unwrap().contains("Done."));
        }
        first.start();
        cluster.members[1..].iter_mut().rev().for_each(join);
        is_whole(&cluster, keys).await;
        let now = write(&cluster.members[0], "k1").await;
        assert_eq!(now.cluster_id == seen.cluster_id, line == "quorum");
        assert!(now.revision > seen.revision, "{line}: {now:?} after {seen:?}");
        assert!(now.raft_term > 1_000_000_000, "{line}: {now:?}");
        seen = now;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_wal_dir_survive_each_disaster() {
    let mut cluster = Cluster::of(3, &["--election-timeout=500"]);
    for member in &mut cluster.members {
        member.add_flag(&format!("--wal-dir={}", member.data_dir.with_extension("wal").display()));
    }
    survives_each_disaster(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_and_witness_survive_each_disaster() {
    survives_each_disaster(Cluster::of(
        3,
        &["--election-timeout=500", "--initial-cluster-witness=m3", "--auto-rejoin"],
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_members_auto_rejoin_restored_cluster() {
    let mut cluster = Cluster::of_three(&["--auto-rejoin"]).await;
    write(&cluster.members[0], "k").await;
    let restore = format!("restore {}", save(&cluster.members[0]));
    for state in ["new", "existing"] {
        cluster.members.iter_mut().for_each(wipe);
        recover(&cluster.members[0], &restore).unwrap();
        assert!(cluster.members[0].data_dir.join("member/snap/db").exists());
        for member in cluster.members.iter_mut().rev() {
            member.flags.push(format!("--initial-cluster-state={state}"));
            member.start();
            member.flags.pop();
        }
        is_whole(&cluster, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn join_repairs_independent_restores_and_old_flags_still_work() {
    let mut cluster = Cluster::of_three(&[]).await;
    write(&cluster.members[0], "k").await;
    let restore = format!("restore {}", save(&cluster.members[0]));
    cluster.kill_all();
    refuses(&cluster.members[0], "restore /dev/null", "checksum");
    cluster.members.iter().for_each(|member| drop(recover(member, &restore).unwrap()));
    cluster.members[0].start();
    let plan = recover(&cluster.members[1], "join --dry-run").unwrap();
    assert!(plan.contains("Warning: the cluster cannot compare"), "{plan}");
    cluster.members[1..].iter_mut().for_each(join);
    is_whole(&cluster, 1).await;

    wipe(&mut cluster.members[1]);
    eventually("the replacement", async || ctl(&cluster, "member replace m2 --no-wait").ok()).await;
    cluster.members[1].start();
    is_whole(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_quorum_recovery_can_be_redone_from_newer_member() {
    let mut cluster = Cluster::of_three(&[]).await;
    is_whole(&cluster, 0).await;
    let [stale, best, third] = &mut cluster.members[..] else { unreachable!() };
    stale.kill();
    // The second write records the commit of the first.
    write(best, "k").await;
    write(best, "k").await;
    best.kill();
    third.kill();
    recover(stale, "quorum").unwrap();
    stale.start();
    stale.ready().await;
    best.start();
    is_isolated(best).await;
    assert!(!serves(best).await);
    stale.has_logged("the cluster has two histories").await;
    best.kill();
    join_by_force(third);
    third.ready().await;
    stale.kill();
    third.kill();

    recover(best, "quorum").unwrap();
    best.start();
    [stale, third].into_iter().for_each(join_by_force);
    is_whole(&cluster, 1).await;
    assert_eq!(replaced(&cluster.members[2]).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_extra_writes_requires_force_to_join() {
    let mut cluster = Cluster::of_three(&[]).await;
    is_whole(&cluster, 0).await;
    let [stale, newer, _] = &mut cluster.members[..] else { unreachable!() };
    stale.kill();
    write(newer, "k").await;
    cluster.members[1..].iter_mut().for_each(Process::kill);
    let [stale, newer, _] = &mut cluster.members[..] else { unreachable!() };
    recover(stale, "quorum").unwrap();
    stale.start();
    stale.ready().await;
    refuses(newer, "join", "which end at revision 2 and may hold acknowledged writes");
    assert!(recover(newer, "join --force").unwrap().contains("Warning: the cluster lacks"));
    assert_eq!(replaced(newer).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn join_warns_unless_the_directory_is_compared_or_empty() {
    let mut cluster = Cluster::of_three(&[]).await;
    write(&cluster.members[0], "k").await;
    is_whole(&cluster, 1).await;
    let member = &mut cluster.members[0];
    member.kill();
    let warns = |member: &Process| {
        recover(member, "join --force --dry-run").unwrap().contains("Warning: the cluster cannot compare")
    };
    assert!(!warns(member));
    fs::write(member.data_dir.join("member/meta"), "garbage").unwrap();
    assert!(warns(member));
    wipe(member);
    assert!(!warns(member));
}

/// Founds two clusters with the same configuration, and so with the same IDs. Two members of the second one
/// run. The third has the directory of the first one's leader, whose term is returned.
async fn cluster_with_third_member_from_another_history() -> (Cluster, u64) {
    let mut cluster = Cluster::of(3, &[]);
    cluster.start_all();
    let leader = cluster.leader().await;
    cluster.members.swap(2, leader);
    // The second write records the commit of the first.
    write(&cluster.members[2], "k").await;
    let term = write(&cluster.members[2], "k").await.raft_term;
    cluster.kill_all();
    cluster.members[..2].iter_mut().for_each(wipe);
    cluster.members[..2].iter_mut().for_each(Process::start);
    write(&cluster.members[0], "other").await;
    (cluster, term)
}

#[tokio::test(flavor = "multi_thread")]
async fn join_compares_histories_even_if_the_cluster_lists_the_members_id() {
    let (mut cluster, _) = cluster_with_third_member_from_another_history().await;
    refuses(&cluster.members[2], "join", "the cluster lacks this member's entries");
    join_by_force(&mut cluster.members[2]);
    is_whole(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_detects_a_recovery_before_the_cluster_writes_again() {
    let mut cluster = Cluster::of_three(&[]).await;
    write(&cluster.members[0], "k").await;
    is_whole(&cluster, 1).await;
    cluster.kill_all();
    let [recovered, second, third] = &mut cluster.members[..] else { unreachable!() };
    recover(recovered, "quorum").unwrap();
    second.start();
    refuses(recovered, "join", "the cluster lacks this member's entries");
    third.start();
    write(second, "k").await;
    join_by_force(recovered);
    is_whole(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_keeps_a_used_directory_that_the_cluster_rejects() {
    for is_used in [true, false] {
        let mut cluster = three(&[]).await;
        if is_used {
            write(&cluster.members[0], "k").await;
        }
        cluster.members.iter_mut().for_each(unmount);
        cluster.start_all();
        is_whole(&cluster, 0).await;
        // The third member must also have recorded the first one's new directory.
        write(&cluster.members[2], "other").await;
        let member = &mut cluster.members[0];
        member.kill();
        mount(member);
        if is_used {
            refuses(member, "join", "by another data directory, and this one has writes");
            join_by_force(member);
        } else {
            join(member);
        }
        is_whole(&cluster, 0).await;
        assert_eq!(replaced(&cluster.members[0]).len(), 1);
    }
}

/// Leaves the WAL as if the member had crashed after its first append of entries.
async fn cut_wal_after_first_entries(member: &Process) {
    let dir = DataDir::lock(&crate::disk::real_disk(), &member.data_dir).await.unwrap();
    let (meta, path) = (dir.read_meta().await.unwrap().unwrap(), dir.wal().join("0000000000000001.wal"));
    dir.release().await;
    let (cluster, member, incarnation) = (meta.cluster, meta.member, meta.incarnation);
    let expected = wal::ExpectedSegment { cluster, member, incarnation, number: 1, previous: None };
    let stored = fs::read(&path).unwrap();
    let segment = wal::read_segment(stored.clone().into(), &expected, true).unwrap();
    let (mut kept, mut chain) = wal::encode_header(&segment.header);
    for record in segment.records {
        let is_last = matches!(&record, LogRecord::Append { entries, .. } if !entries.is_empty());
        wal::encode_batch(&mut chain, &[record], kept.len() as u64, &mut kept);
        if is_last {
            break;
        }
    }
    kept.resize(stored.len(), 0);
    fs::write(path, kept).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn join_compares_entries_that_are_not_known_to_be_committed() {
    // A split vote is rare, but it gives one cluster a later term, which overrules such entries.
    let mut cluster = eventually("two clusters in their first term", async || {
        let (cluster, term) = cluster_with_third_member_from_another_history().await;
        (term == 2 && write(&cluster.members[0], "other").await.raft_term == 2).then_some(cluster)
    })
    .await;
    cut_wal_after_first_entries(&cluster.members[2]).await;
    refuses(&cluster.members[2], "join", "the cluster lacks this member's entries");
    join_by_force(&mut cluster.members[2]);
    is_whole(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_added_to_the_abandoned_history_stops_the_survivor_only_with_a_majority() {
    let mut cluster = Cluster::of(5, &[]);
    cluster.start_all();
    for member in &cluster.members {
        write(member, "k").await;
    }
    let [survivor, rejoined, ..] = &mut cluster.members[..] else { unreachable!() };
    survivor.kill();
    wipe(rejoined);
    join(rejoined);
    let id = write(rejoined, "lost").await.member_id;
    cluster.members[1..].iter_mut().for_each(Process::kill);

    let [survivor, rejoined, third, fourth, _] = &mut cluster.members[..] else { unreachable!() };
    recover(survivor, "quorum").unwrap();
    survivor.start();
    write(survivor, "k").await;
    let listed = ClusterClient::new(survivor.channel()).member_list(MemberListRequest::default()).await;
    assert!(listed.unwrap().into_inner().members.iter().all(|member| member.id != id));
    assert!(recover(rejoined, "join --dry-run").unwrap().contains("Warning: the cluster cannot compare"));
    rejoined.start();
    is_isolated(rejoined).await;
    assert!(!serves(rejoined).await);
    survivor.kv().put(put("k", "")).await.unwrap();

    third.start();
    fourth.start();
    for member in [survivor, rejoined, third, fourth] {
        refuses_reads(member).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_restore_is_rejected_while_added_members_run() {
    let mut cluster = Cluster::alone(&[]).await;
    let mut second = cluster.newcomer("m2", &[]);
    ctl(&cluster, &format!("member add m2 --peer-urls={}", second.peer_url)).unwrap();
    second.start();
    write(&second, "k").await;
    let (restore, founder) = (format!("restore {}", save(&second)), &mut cluster.members[0]);
    wipe(founder);
    refuses(founder, &restore, "another member is running");
    assert!(!founder.data_dir.exists());

    let clone = Cluster::of(1, &[]);
    assert!(recover(&clone.members[0], &restore).unwrap().contains("the backup's cluster is running"));
    second.kill();
    recover(founder, &restore).unwrap();
    founder.start();
    assert_eq!(keys(founder).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_restore_blocks_startup_and_can_be_retried() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    write(member, "k").await;
    let (file, marker) = (save(member), member.data_dir.join("restoring"));
    // Opening it blocks, as a large file would.
    let pipe = format!("{file}.pipe");
    run(std::process::Command::new("mkfifo").arg(&pipe)).unwrap();
    let flags = member.flags.clone();
    let restore = |is_recovery, file: &str| {
        let mut command = detcd();
        let is_shared =
            |flag: &&String| ["--name", "--data-dir", "--initial-"].iter().any(|name| flag.starts_with(name));
        match is_recovery {
            true => command.args(["recover", "restore", file, "--"]).args(&flags),
            false => command.args(["restore", file]).args(flags.iter().filter(is_shared)),
        };
        command
    };
    for is_recovery in [false, true] {
        wipe(member);
        let mut interrupted = restore(is_recovery, &pipe).spawn().unwrap();
        eventually("the restore", async || marker.exists().then_some(())).await;
        interrupted.kill().unwrap();
        interrupted.wait().unwrap();
        for is_written in [false, true] {
            member.start();
            assert!(!member.ended().await.success() && member.log().contains("unfinished restore"));
            assert_eq!(member.data_dir.join("member").exists(), is_written);
            refuses(member, "check", "unfinished restore");
            run(&mut restore(is_recovery, &file)).unwrap();
            // As if it had been interrupted just before its end.
            fs::write(&marker, "").unwrap();
        }
        fs::remove_file(&marker).unwrap();
        member.start();
        assert_eq!(keys(member).await, 1);
    }
    member.kill();
    fs::write(&marker, "").unwrap();
    assert!(run(&mut restore(false, &file)).unwrap_err().contains("a member has started"));
}

#[tokio::test(flavor = "multi_thread")]
async fn uncommitted_swap_keeps_old_member() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    write(member, "k").await;
    member.kill();
    let aside = member.data_dir.join("replaced-7.swap");
    fs::create_dir(&aside).unwrap();
    fs::rename(member.data_dir.join("member"), aside.join("member")).unwrap();
    assert!(recover(member, "check").unwrap().contains("can start") && aside.exists());
    member.start();
    assert_eq!(keys(member).await, 1);
    assert!(!aside.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_value_rejects_survivor_without_modifying_files() {
    let mut cluster = Cluster::of_three(&[]).await;
    let value = "unreadable ".repeat(100);
    eventually("a put", async || cluster.members[0].kv().put(put("k", value.clone())).await.ok()).await;
    is_whole(&cluster, 1).await;
    cluster.kill_all();
    let survivor = &mut cluster.members[0];
    // A recovery moves the value from the WAL to a value file.
    recover(survivor, "quorum").unwrap();
    fs::write(survivor.data_dir.join("member/conflict"), "").unwrap();
    for file in fs::read_dir(survivor.data_dir.join("member/values")).unwrap() {
        let (path, mut bytes) = file.map(|file| (file.path(), fs::read(file.path()).unwrap())).unwrap();
        if let Some(at) = bytes.windows(value.len()).position(|part| part == value.as_bytes()) {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    let before = contents(&survivor.data_dir);
    refuses(survivor, "quorum", "1 values are unreadable");
    recover(survivor, "check").unwrap_err();
    run(detcd().args(["util", "salvage", "--dry-run", "--data-dir"]).arg(&survivor.data_dir)).unwrap();
    assert_eq!(contents(&survivor.data_dir), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_recovery_from_removed_member_requires_force() {
    let mut cluster = Cluster::of_three(&[]).await;
    is_whole(&cluster, 0).await;
    let [removed, survivor, third] = &mut cluster.members[..] else { unreachable!() };
    removed.kill();
    write(survivor, "k").await;
    survivor.kill();
    third.kill();
    recover(survivor, "quorum").unwrap();
    survivor.start();
    removed.start();
    removed.ended().await;
    survivor.kill();

    refuses(removed, "quorum", "was removed");
    recover(removed, "quorum --force").unwrap();
    removed.start();
    write(removed, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_rejects_split_survivors_and_foreign_data_dir() {
    let mut cluster = Cluster::of_three(&[]).await;
    is_whole(&cluster, 0).await;
    cluster.kill_all();
    let [survivors @ .., third] = &mut cluster.members[..] else { unreachable!() };
    third.flags.push(format!("--data-dir={}", survivors[0].data_dir.display()));
    ["check", "quorum", "join"].into_iter().for_each(|line| refuses(third, line, "belongs to m1="));
    third.flags.pop();

    survivors.iter().for_each(|member| drop(recover(member, "quorum").unwrap()));
    for member in survivors {
        member.start();
        member.ready().await;
    }
    refuses(third, "join", "the peers run different clusters");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_and_quorum_report_directory_of_another_cluster() {
    let mut owner = Cluster::alone(&[]).await;
    owner.kill_all();
    let owner = &owner.members[0];
    let data_dir = format!("--data-dir={}", owner.data_dir.display());
    for report in [recover(owner, "check"), run(detcd().args(["recover", "check", "--", &data_dir]))] {
        let report = report.unwrap();
        assert!(!report.contains("Warning"), "{report}");
    }

    let members = format!("its members are m1={}", owner.peer_url);
    let [mut lone, mut three] = [1, 3].map(|size| Cluster::of(size, &[]));
    three.members[0].flags.push(data_dir.clone());
    refuses(&three.members[0], "check", &members);
    lone.members[0].flags.push(data_dir);
    for (cluster, line) in [(&lone, "check"), (&lone, "quorum"), (&three, "quorum")] {
        let report = recover(&cluster.members[0], line).unwrap();
        assert!(
            report.lines().any(|line| line.starts_with("Warning") && line.contains(&members)),
            "{report}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn undoing_a_restore_advances_the_revision_of_a_lone_member() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    let restore = format!("restore {}", save(member));
    write(member, "k").await;
    member.kill();
    refuses(member, &format!("restore {}", member.data_dir.display()), "it is a directory");
    assert!(!recover(member, &restore).unwrap().contains("recover join"));
    member.start();
    let seen = write(member, "other").await;
    member.kill();

    let (live, old) = (member.data_dir.join("member"), replaced(member).remove(0));
    fs::remove_dir_all(&live).unwrap();
    fs::rename(old.join("member"), &live).unwrap();
    let report = recover(member, "quorum").unwrap();
    assert!(report.contains("nothing was changed") && report.contains("--force"), "{report}");
    assert!(!recover(member, "quorum --force").unwrap().contains("recover join"));
    member.start();
    assert_eq!(keys(member).await, 1);
    let read = RangeRequest { revision: seen.revision, ..local_range("k") };
    let error = member.kv().range(read).await.unwrap_err();
    assert!(error.message().contains("has been compacted"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_accepts_a_log_with_the_members_own_removal() {
    let mut cluster = Cluster::of(5, &["--election-timeout=3000", "--strict-reconfig-check=false"]);
    cluster.start_all();
    for member in &cluster.members {
        write(member, "k").await;
    }
    let leader = cluster.leader().await;
    cluster.members.swap(0, leader);
    let [leader, leaving, others @ ..] = &mut cluster.members[..] else { unreachable!() };
    let before = leaving.status().await.unwrap();
    // The removal reaches two members of five, so it is never committed.
    others.iter().for_each(|member| member.signal(Signal::STOP));
    let request = MemberRemoveRequest { id: before.header.unwrap().member_id };
    let mut client = ClusterClient::new(leader.channel());
    assert!(!matches!(timeout(Duration::from_secs(2), client.member_remove(request)).await, Ok(Ok(_))));
    cluster.kill_all();

    let survivor = &mut cluster.members[1];
    let report = recover(survivor, "check").unwrap();
    assert!(report.contains("its own removal"), "{report}");
    let mut other = Cluster::of(3, &[]);
    other.members[0].flags.push(format!("--data-dir={}", survivor.data_dir.display()));
    refuses(&other.members[0], "check", "no member with the configured peer URLs");
    assert!(!recover(survivor, "quorum").unwrap().contains("Warning"));
    survivor.start();
    write(survivor, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_member_is_replaced_only_if_unused() {
    let mut cluster = Cluster::of(3, &["--strict-bootstrap"]);
    let configured = Vec::from_iter(cluster.members.iter().map(|member| member.flags.clone()));
    for member in &mut cluster.members {
        member.remove_flags("--initial-");
        member.start();
        member.ready().await;
    }
    let report = ctl(&cluster, "doctor --interval 1s").unwrap_err();
    assert!(report.contains("CRITICAL split_cluster") && report.contains("3 different clusters"), "{report}");
    write(&cluster.members[0], "k").await;
    for (member, flags) in cluster.members.iter_mut().zip(configured) {
        member.kill();
        member.flags = flags;
    }
    let used = &mut cluster.members[0];
    refuses(used, "check", "clients have written to");
    used.start();
    assert!(!used.ended().await.success());
    used.remove_flags("--strict-bootstrap");
    used.start();
    used.ready().await;
    assert!(ctl(&cluster, "doctor --interval 1s").unwrap_err().contains("CRITICAL split_cluster on m1"));
    wipe(&mut cluster.members[0]);
    cluster.start_all();
    is_whole(&cluster, 0).await;
    assert_eq!(replaced(&cluster.members[1]).len(), 1);
}

fn assert_owned_by(path: &Path, user: u32) {
    assert_eq!(path.metadata().unwrap().uid(), user, "{}", path.display());
    fs::read_dir(path).into_iter().flatten().for_each(|entry| assert_owned_by(&entry.unwrap().path(), user));
}

/// Only root can give the directory to another user. Otherwise this checks that the commands leave the owner alone.
#[tokio::test(flavor = "multi_thread")]
async fn offline_commands_preserve_directory_owner() {
    let mut cluster = Cluster::alone(&[]).await;
    let (file, member) = (save(&cluster.members[0]), &mut cluster.members[0]);
    wipe(member);
    let dir = &member.data_dir;
    fs::create_dir(dir).unwrap();
    _ = chown(dir, Some(65534), None);
    let user = dir.metadata().unwrap().uid();
    for (words, target) in [
        (&["restore", &file][..], &dir.join("restored")),
        (&["recover", "restore", &file, "--"], dir),
        (&["convert", "--to-format=2"], dir),
        (&["util", "salvage"], dir),
    ] {
        run(detcd().args(words).arg("--data-dir").arg(target)).unwrap();
        assert_owned_by(dir, user);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_of_unfinished_member_preserves_original_wal() {
    let mut clusters = [(); 2].map(|()| Cluster::of(1, &[]));
    for member in clusters.iter_mut().map(|cluster| &mut cluster.members[0]) {
        member.add_flag(&format!("--wal-dir={}", member.data_dir.with_extension("wal").display()));
    }
    let [original, copy] = clusters.each_mut().map(|cluster| &mut cluster.members[0]);
    original.start();
    write(original, "k").await;
    let restore = format!("restore {}", save(original));
    original.kill();
    recover(original, &restore).unwrap();
    let wal = original.data_dir.join("member/wal").canonicalize().unwrap();
    for staged in ["member.tmp", "recover.tmp/member", "recover.tmp/member.tmp"] {
        fs::create_dir_all(copy.data_dir.join(staged)).unwrap();
        std::os::unix::fs::symlink(&wal, copy.data_dir.join(staged).join("wal")).unwrap();
    }
    copy.start();
    copy.ready().await;
    copy.kill();
    recover(copy, &restore).unwrap();

    original.start();
    original.ready().await;
    assert_eq!(original.kv().range(local_range("k")).await.unwrap().into_inner().count, 1);
}
