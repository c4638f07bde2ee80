//! Steps that the tests of recoveries share.

use crate::on_call::run;
use detcd::pb::{MemberListRequest, cluster_client::ClusterClient};
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, put};
use std::fs;
use std::path::PathBuf;

pub(crate) fn recover(member: &Process, line: &str) -> Result<String, String> {
    run(detcd().arg("recover").args(line.split(' ')).arg("--").args(&member.flags))
}

pub(crate) fn replaced(member: &Process) -> Vec<PathBuf> {
    let paths = fs::read_dir(&member.data_dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.join("member/meta").exists()).collect()
}

pub(crate) fn wipe(member: &mut Process) {
    if member.is_running() {
        member.kill();
    }
    fs::remove_dir_all(&member.data_dir).unwrap();
}

pub(crate) fn join(member: &mut Process) {
    recover(member, "join").unwrap();
    member.start();
}

pub(crate) async fn write(member: &Process, key: &'static str) -> detcd::pb::ResponseHeader {
    eventually("a put", async || member.kv().put(put(key, "")).await.ok()?.into_inner().header).await
}

/// Waits until all members vote, and the first two hold this many keys.
pub(crate) async fn is_whole(cluster: &Cluster, keys: i64) {
    for member in &cluster.members[..2] {
        eventually("a whole cluster", async || {
            let listed = ClusterClient::new(member.channel())
                .member_list(MemberListRequest { linearizable: true })
                .await;
            let listed = listed.ok()?.into_inner().members;
            let is_whole =
                listed.len() == 3 && listed.iter().all(|one| !one.is_learner && !one.name.is_empty());
            (is_whole && member.kv().range(local_range("k")).await.ok()?.into_inner().count == keys)
                .then_some(())
        })
        .await;
    }
}

pub(crate) fn save(member: &Process) -> String {
    let file = member.data_dir.with_extension("db").display().to_string();
    run(detcd().args(["ctl", "--endpoints", &member.client_url, "snapshot", "save", &file])).unwrap();
    file
}
