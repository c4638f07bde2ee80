//! What operators ask of one member: hashes to compare, and its files written anew.

use crate::disk::files;
use crate::restore::hash;
use detcd::pb;
use detcd::pb::maintenance_client::MaintenanceClient;
use detcd_testkit::{Cluster, Process, eventually, put};

#[tokio::test]
async fn hash_kv_is_unchanged_by_compaction_to_its_revision() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    for value in ["1", "2", "3"] {
        member.kv().put(put("key", value)).await.unwrap();
    }
    let before = hash(member, 3).await;
    assert_eq!(before.hash_revision, 3);
    member.kv().compact(pb::CompactionRequest { revision: 3, physical: true }).await.unwrap();
    assert_eq!(hash(member, 3).await, before);
    let newest = hash(member, 0).await;
    assert_eq!((newest.hash_revision, newest.compact_revision), (4, 3));
    assert_eq!(hash(member, 4).await, newest);
    assert_ne!(newest.hash, before.hash);
}

async fn hash_of_all(member: &Process) -> (u32, i64) {
    let told = MaintenanceClient::new(member.channel()).hash(pb::HashRequest {}).await.unwrap().into_inner();
    (told.hash, told.header.unwrap().revision)
}

#[tokio::test]
async fn hash_changes_only_with_state() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let before = hash_of_all(member).await;
    assert_eq!(hash_of_all(member).await, before);
    member.kv().put(put("key", "value")).await.unwrap();
    let after = hash_of_all(member).await;
    assert_eq!((before.1, after.1), (1, 2));
    assert_ne!(before.0, after.0);
}

#[tokio::test]
async fn defragment_writes_new_snapshot() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    member.kv().put(put("key", "value")).await.unwrap();
    let snapshots = || files(&member.data_dir.join("member/snap"), ".snap");
    let before = snapshots();
    let asked = MaintenanceClient::new(member.channel()).defragment(pb::DefragmentRequest {}).await;
    assert_eq!(asked.unwrap().into_inner().header, None);
    eventually("a snapshot", || std::future::ready((snapshots() != before).then_some(()))).await;
}
