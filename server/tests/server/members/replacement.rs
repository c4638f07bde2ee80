//! `member replace` and `--auto-rejoin`.

use detcd_testkit::{Cluster, Process, detcd, eventually, output};

/// Returns standard output, or standard error after a failure.
pub(super) fn ctl(member: &Process, line: &str) -> Result<String, String> {
    let ran = output(detcd().args(["ctl", "--endpoints", &member.client_url]).args(line.split(' ')));
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
}

pub(super) async fn until_it_succeeds(member: &Process, line: &str) -> String {
    eventually(line, || async { ctl(member, line).ok() }).await
}

/// Returns the ID that the member had.
async fn wipe(member: &mut Process) -> u64 {
    let id = member.inspect().await.unwrap().member;
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).unwrap();
    id
}

async fn assert_replaced(member: &Process, old_id: u64) {
    // Only a voter serves this.
    assert_eq!(until_it_succeeds(member, "get key").await, "key\nvalue\n");
    let members = until_it_succeeds(member, "member list").await;
    assert!(members.lines().count() == 3 && !members.contains(&format!("{old_id:x}")), "{members}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacement_is_resumable_and_accepts_old_flags() {
    let mut cluster = Cluster::of(3, &[]);
    cluster.start_all();
    let [first, _, lost] = &mut cluster.members[..] else { unreachable!() };
    until_it_succeeds(lost, "put key value").await;
    assert!(ctl(first, "member replace m3").unwrap_err().contains("stop the member first"));
    assert!(ctl(first, "member replace m9").unwrap_err().contains("no member is named \"m9\""));

    let old_id = wipe(lost).await;
    let begun = until_it_succeeds(first, "member replace m3 --no-wait -w json").await;
    assert!(begun.contains(&format!("\"old_id\":\"{old_id:x}\"")), "{begun}");
    assert_eq!(until_it_succeeds(first, "member replace m3 --no-wait -w json").await, begun);
    lost.start();
    assert_replaced(lost, old_id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_rejoins_once_quorum_is_available() {
    let mut cluster = Cluster::of_three(&["--auto-rejoin"]).await;
    until_it_succeeds(&cluster.members[0], "put key value").await;
    let [_, down, lost] = &mut cluster.members[..] else { unreachable!() };
    down.kill();
    let old_id = wipe(lost).await;
    lost.start();
    lost.has_logged("a majority of the members must be running; see").await;
    assert!(!lost.data_dir.join("member").exists());
    down.start();
    assert_replaced(lost, old_id).await;
}

/// Being killed by the signal is not enough, because PID 1 would not be.
#[tokio::test]
async fn sigterm_is_handled_while_waiting_to_bootstrap() {
    let mut cluster = Cluster::of(3, &["--strict-bootstrap"]);
    let member = &mut cluster.members[0];
    member.start();
    member.has_logged("waiting for every member").await;
    member.ask_to_stop();
    assert_eq!(member.ended().await.code(), Some(0));
}
