//! `detcd migrate` and `detcd verify` between two detcd clusters. `differential migrate` covers a real etcd on either side.

mod cutover;
mod large_revisions;
mod protection;
#[cfg(target_os = "linux")]
mod shadow;
mod standby;
mod verification;

use crate::restore::{backup, hash, restore, written};
use detcd::pb;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::request_op::Request;
use detcd_testkit::{Cluster, Process, detcd, eventually, output_of, put};
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Command, Output, Stdio};

/// More than one transaction may have.
const MANY: usize = 300;

/// A member in use, and one that was restored from its backup.
async fn two_members() -> (Cluster, Cluster) {
    let source = Cluster::alone(&[]).await;
    let member = &source.members[0];
    let mut leases = LeaseClient::new(member.channel());
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 100_000 }).await.unwrap();
    for n in 0..20 {
        member.kv().put(pb::PutRequest { lease: 7 * (n % 2), ..put(format!("old{n}"), "v") }).await.unwrap();
    }
    let target = restored_from(member, 1, &[]).await;
    (source, target)
}

async fn restored_from(source: &Process, size: usize, flags: &[&str]) -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let file = written(&dir, &backup(source).await);
    let mut target = Cluster::of(size, flags);
    for member in &target.members {
        let said = restore(&file, member, &[]);
        assert!(said.status.success(), "{said:?}");
    }
    target.start_all();
    for member in &target.members {
        member.has_logged("ready to serve client requests").await;
    }
    target
}

/// Runs `detcd ctl` with arguments that are separated by spaces.
fn ctl(member: &Process, line: &str) {
    let said =
        detcd_testkit::output(detcd().args(["ctl", "--endpoints", &member.client_url]).args(line.split(' ')));
    assert!(said.status.success(), "{line}: {said:?}");
}

async fn grant(member: &Process, id: i64, ttl: i64) {
    LeaseClient::new(member.channel()).lease_grant(pb::LeaseGrantRequest { id, ttl }).await.unwrap();
}

async fn assert_ends(command: Command, succeeds: bool, text: &str) {
    let (is_good, told) = done(command).await;
    assert!(is_good == succeeds && told.contains(text), "expected {text:?} in: {told}");
}

fn migrate(source: &Process, target: &Process, flags: &[&str]) -> Command {
    let mut command = detcd();
    command.args(["migrate", "--from", &source.client_url, "--to", &target.client_url]).args(flags);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

async fn ended(child: Child) -> Output {
    tokio::task::spawn_blocking(|| output_of(child)).await.unwrap()
}

/// What it said at its end, and whether that was good.
async fn done(mut command: Command) -> (bool, String) {
    let said = ended(command.spawn().unwrap()).await;
    (said.status.success(), String::from_utf8([said.stdout, said.stderr].concat()).unwrap())
}

fn delete(key: &str, range_end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv: false,
    }
}

/// Every kind of change, some of them of more keys than one transaction may touch.
async fn write(member: &Process, round: usize) {
    let (mut kv, mut leases) = (member.kv(), LeaseClient::new(member.channel()));
    let lease = 1_000 + round as i64;
    leases.lease_grant(pb::LeaseGrantRequest { id: lease, ttl: 1_000 }).await.unwrap();
    for n in 0..MANY {
        // Every other key hangs on the lease, so that its end leaves others between them.
        let lease = lease * (n as i64 % 2);
        kv.put(pb::PutRequest { lease, ..put(format!("many{n:04}"), "v") }).await.unwrap();
    }
    // Keys that come and go, which look the same before and after.
    for n in 0..MANY {
        kv.put(put("brief", n.to_string())).await.unwrap();
        kv.delete_range(delete("brief", "")).await.unwrap();
    }
    let ops = [
        Request::RequestPut(put("a", round.to_string())),
        Request::RequestDeleteRange(delete("old0", "old1")),
        Request::RequestPut(put("b", round.to_string())),
    ];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).to_vec();
    kv.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    leases.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    kv.put(put("many0151", "between")).await.unwrap();
    kv.delete_range(delete("many", "manz")).await.unwrap();
    kv.put(pb::PutRequest { lease: 7, ..put("b", "on a lease") }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_member_catches_up_with_source() {
    let (source, target) = two_members().await;
    let (source, target) = (&source.members[0], &target.members[0]);
    let (is_good, told) = done(migrate(source, target, &["--dry-run"])).await;
    assert!(is_good && told.contains("their histories match up to the target's revision"), "{told}");
    // While clients write, and when they have stopped.
    let meanwhile = migrate(source, target, &["--once"]);
    let (_, (is_good, told)) = tokio::join!(write(source, 1), done(meanwhile));
    assert!(is_good && told.contains("both are equal at revision"), "{told}");
    // As far as it came: all writes may have been after it.
    let reached = target.revision().await;
    write(source, 2).await;
    let newest = source.revision().await;
    source.kv().compact(pb::CompactionRequest { revision: reached, physical: false }).await.unwrap();
    let (is_good, told) = done(migrate(source, target, &["--once"])).await;
    assert!(is_good && told.contains(&format!("both are equal at revision {newest}: ")), "{told}");
    assert!(told.contains("1 leases"), "{told}");
    for revision in [reached, newest - 3, newest] {
        assert_eq!(hash(target, revision).await, hash(source, revision).await, "hash of {revision}");
    }
}

async fn put_arrives(source: &Cluster, target: &Cluster, key: &'static str) {
    source.members[0].kv().put(put(key, "v")).await.unwrap();
    eventually("the put at the target", || async {
        let asked = pb::RangeRequest { key: key.into(), ..Default::default() };
        let found = target.members[0].kv().range(asked).await;
        (found.ok()?.into_inner().count == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_survives_restarts_and_finishes_on_sigterm() {
    let (mut source, mut target) = two_members().await;
    let child = migrate(&source.members[0], &target.members[0], &[]).spawn().unwrap();
    put_arrives(&source, &target, "before").await;
    for cluster in [&mut target, &mut source] {
        cluster.members[0].kill();
        cluster.start_all();
        cluster.members[0].ready().await;
    }
    put_arrives(&source, &target, "after").await;
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let said = ended(child).await;
    let told = String::from_utf8_lossy(&said.stdout).into_owned();
    assert!(
        said.status.success() && told.contains("both are equal at revision 23: 22 keys, 1 leases"),
        "{said:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_waits_for_restarting_source_after_sigterm() {
    let (mut source, target) = two_members().await;
    let child = migrate(&source.members[0], &target.members[0], &[]).spawn().unwrap();
    put_arrives(&source, &target, "before").await;
    source.members[0].kill();
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    source.start_all();
    source.members[0].ready().await;
    let said = ended(child).await;
    let told = String::from_utf8_lossy(&said.stdout).into_owned();
    assert!(said.status.success() && told.contains("both are equal at revision 22"), "{said:?}");
    let told = String::from_utf8_lossy(&said.stderr).into_owned();
    assert!(told.contains("again to abort"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unrecoverable_differences_are_reported() {
    let (source, target) = two_members().await;
    let (source, target) = (&source.members[0], &target.members[0]);
    let wrong_user = done(migrate(source, target, &["--once", "--from-user", "root:x"])).await;
    assert!(!wrong_user.0 && wrong_user.1.contains("authentication is not enabled"), "{wrong_user:?}");
    source.kv().put(put("new", "v")).await.unwrap();
    target.kv().put(put("new", "other")).await.unwrap();
    let differs = done(migrate(source, target, &["--once"])).await;
    assert!(!differs.0 && differs.1.contains("the target's keys differ from the source's"), "{differs:?}");
    target.kv().put(put("new", "other")).await.unwrap();
    let is_ahead = done(migrate(source, target, &["--once"])).await;
    assert!(
        !is_ahead.0 && is_ahead.1.contains("the target is at revision 23, the source at 22"),
        "{is_ahead:?}"
    );
    let (source, late) = two_members().await;
    let (source, late) = (&source.members[0], &late.members[0]);
    for n in 0..5 {
        source.kv().put(put("new", n.to_string())).await.unwrap();
    }
    source.kv().compact(pb::CompactionRequest { revision: 25, physical: false }).await.unwrap();
    let compacted = done(migrate(source, late, &["--once"])).await;
    assert!(
        !compacted.0 && compacted.1.contains("the source has compacted up to revision 25"),
        "{compacted:?}"
    );
}
