//! Flags that change how a member runs and not what it answers.

use detcd_testkit::{Cluster, local_range, put};
use rustix::process::Signal;

#[tokio::test]
async fn writes_survive_kill_with_unsafe_no_fsync() {
    let mut cluster =
        Cluster::of(1, &["--unsafe-no-fsync", "--pre-vote=false", "--warning-apply-duration=0s"]);
    cluster.start_all();
    let member = &mut cluster.members[0];
    member.ready().await;
    member.kv().put(put("key", "value")).await.unwrap();
    member.kill();
    member.start();
    member.ready().await;
    assert_eq!(member.kv().range(local_range("key")).await.unwrap().into_inner().count, 1);
    for text in ["--unsafe-no-fsync: acknowledged writes may be lost", "apply request took too long"] {
        member.has_logged(text).await;
    }
}

#[tokio::test]
async fn data_dir_defaults_to_working_directory() {
    let mut cluster = Cluster::of(1, &[]);
    let member = &mut cluster.members[0];
    member.remove_flags("--data-dir");
    member.start();
    member.ready().await;
    assert!(member.data_dir.with_file_name("m1.etcd").join("member/meta").exists());
    assert!(!member.data_dir.exists());
}

#[tokio::test]
async fn sigusr1_toggles_debug_logging() {
    let mut cluster = Cluster::of(1, &["--log-level=warn"]);
    cluster.start_all();
    let member = &mut cluster.members[0];
    member.ready().await;
    assert!(!member.log().contains("\"level\":\"info\""), "{}", member.log());
    for level in ["debug", "warn"] {
        member.signal(Signal::USR1);
        member.has_logged(&format!("\"now\":\"{level}\"")).await;
    }
}
