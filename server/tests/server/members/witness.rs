//! Two data members and a witness, as processes.

use super::replacement::{ctl, until_it_succeeds};
use detcd_testkit::{Cluster, Process, detcd, eventually, output};
use std::path::Path;

const SECRET: &str = "not-for-the-witness";

fn contains(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| contains(&entry.unwrap().path(), text)),
        Err(_) => path.is_file() && String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(text),
    }
}

async fn await_degraded(member: &Process, expected: bool) {
    let is_degraded =
        async || Some(member.status().await?.errors.iter().any(|error| error.contains("degraded")));
    eventually("degraded mode to change", || async { (is_degraded().await? == expected).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_member_is_not_elected_and_witness_stores_no_data() {
    let mut cluster =
        Cluster::of(3, &["--initial-cluster-witness=m3", "--learner-serves-reads", "--bcrypt-cost=4"]);
    cluster.start_all();
    let [first, second, witness] = &mut cluster.members[..] else { unreachable!() };
    until_it_succeeds(second, &format!("user add {SECRET}:password")).await;
    for call in ["get key --consistency=s", "put key value", "endpoint hashkv", "du"] {
        let error = ctl(witness, &format!("--command-timeout=2s {call}")).unwrap_err();
        assert!(error.contains("not supported for learner"), "{call}: {error}");
    }
    await_degraded(first, false).await;

    second.kill();
    until_it_succeeds(first, &format!("put {SECRET} {SECRET}")).await;
    await_degraded(witness, true).await;
    first.has_logged("the cluster is degraded").await;
    first.kill();
    second.start();
    second.has_logged("lacks writes that the witness has recorded").await;

    first.start();
    assert!(until_it_succeeds(second, &format!("get {SECRET}")).await.contains(SECRET));
    await_degraded(second, false).await;
    assert!(!witness.has_ended(), "{}", witness.log());
    [&mut *first, second, witness].into_iter().for_each(Process::kill);
    assert!(contains(&first.data_dir, SECRET) && !contains(&witness.data_dir, SECRET));

    let converted = output(detcd().args(["convert", "--to-format=2", "--data-dir"]).arg(&first.data_dir));
    assert!(String::from_utf8_lossy(&converted.stderr).contains("remove the witness"), "{converted:?}");
    for member in [&mut *first, witness] {
        member.add_flag("--force-new-cluster");
        member.start();
    }
    assert!(!witness.ended().await.success() && witness.log().contains("it is a witness"));
    assert_eq!(until_it_succeeds(first, "member list").await.lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn witness_added_as_data_member_fails_to_start() {
    let mut cluster = Cluster::of(2, &[]);
    cluster.start_all();
    let mut witness = cluster.newcomer("m3", &["--initial-cluster-witness=m3"]);
    until_it_succeeds(&cluster.members[0], &format!("member add m3 --peer-urls={}", witness.peer_url)).await;
    witness.start();
    assert!(
        !witness.ended().await.success() && witness.log().contains("member add --witness"),
        "{}",
        witness.log()
    );
}
