//! Who a member is and who the others are: what its directory says once there is one, and not what it is told.

use super::recovery::{config_in, deps_on};
use super::{files, real_disk};
use detcd::clock::BoxFuture;
use detcd::disk::data_dir::DataDir;
use detcd::member::{self, Member, MemberConfig, StartError};
use detcd::peer::pb::{SnapshotAck, SnapshotChunk};
use detcd::peer::{PeerInbox, Transport};
use detcd_engine::config::Config;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{self, InitialCluster};
use detcd_engine::peer_message::PeerMessage;
use detcd_testkit::PATIENCE;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

/// Keeps the members that it was told, and whether it was detached. Sends nothing.
#[derive(Debug, Default)]
pub(super) struct Recording(Mutex<BTreeMap<MemberId, membership::Member>>, AtomicBool);

impl Transport for Recording {
    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, members: &[membership::Member]) {
        *self.0.lock().unwrap() = members.iter().map(|member| (member.id, member.clone())).collect();
    }
    fn send(&self, _: PeerMessage) {}
    fn send_chunk(&self, _: MemberId, _: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        Box::pin(std::future::ready(None))
    }
    fn detach(&self) {
        self.1.store(true, Ordering::SeqCst);
    }
}

/// The first member of a cluster of three on these ports.
fn one_of_three(dir: &Path, token: &str, ports: [u16; 3]) -> MemberConfig {
    let urls = ports.map(|port| vec![format!("http://127.0.0.1:{port}")]);
    let initial_cluster = InitialCluster::new(token, urls);
    let me = *initial_cluster.members.keys().next().unwrap();
    let engine = Config::new(me, initial_cluster.id);
    MemberConfig { engine, data_dir: dir.to_owned(), initial_cluster, wal_segment_bytes: 16 * 1024 }
}

/// Cluster, id and members as a member has them that is started so, and stopped again.
async fn started_as(config: MemberConfig) -> (ClusterId, MemberId, BTreeMap<MemberId, membership::Member>) {
    let transport = Arc::new(Recording::default());
    let told = Arc::clone(&transport);
    let member = member::start(config, deps_on(real_disk(), transport), 7).await.unwrap();
    let handle = member.handle();
    assert!(!told.1.load(Ordering::SeqCst));
    member.stop().await;
    assert!(told.1.load(Ordering::SeqCst), "its connections are still there");
    (handle.cluster_id(), handle.member_id(), told.0.lock().unwrap().clone())
}

#[tokio::test]
async fn restart_uses_stored_identity_over_config() {
    let dir = TempDir::new().unwrap();
    let config = one_of_three(dir.path(), "test", [1, 2, 3]);
    let (cluster, me) = (config.initial_cluster.id, config.engine.member);
    let members = config.initial_cluster.members.clone();
    assert_eq!(started_as(config).await, (cluster, me, members.clone()));
    for (token, ports) in [("test", [1, 2, 3]), ("another", [1, 2, 3]), ("test", [4, 5, 6])] {
        let told = one_of_three(dir.path(), token, ports);
        assert_eq!(started_as(told).await, (cluster, me, members.clone()), "told {token:?} {ports:?}");
    }
    let data_dir = DataDir::lock(&real_disk(), dir.path()).await.unwrap();
    let meta = data_dir.read_meta().await.unwrap().unwrap();
    assert_eq!((meta.cluster, meta.member, meta.boot), (cluster, me, 4));
}

/// Peers use the incarnation to distinguish a member that restarted from one that lost its disk.
#[tokio::test]
async fn published_incarnation_changes_only_with_new_data_dir() {
    let dir = TempDir::new().unwrap();
    let published = async |seed| {
        let deps = deps_on(real_disk(), Arc::new(Recording::default()));
        let member = member::start(config_in(dir.path()), deps, seed).await.unwrap();
        let handle = member.handle();
        assert!(tokio::time::timeout(PATIENCE, handle.serves()).await.expect("it serves in time"));
        let incarnation = handle.members().await.unwrap()[&handle.member_id()].incarnation;
        member.stop().await;
        incarnation.unwrap()
    };
    let first = published(7).await;
    assert_eq!(published(8).await, first);
    std::fs::remove_dir_all(dir.path()).unwrap();
    assert_ne!(published(9).await, first);
}

/// A member whose directory is all that it is told.
async fn restarting(dir: &Path) -> Result<Member, StartError> {
    let transport = Arc::new(Recording::default());
    let engine = Config::new(MemberId(0), ClusterId(0));
    member::restart(engine, dir.to_owned(), 16 * 1024, deps_on(real_disk(), transport), 7).await
}

#[tokio::test]
async fn restart_needs_only_data_dir() {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("data");
    for _ in ["no directory", "an empty one"] {
        let error = restarting(&dir).await.expect_err("a member started");
        assert!(matches!(error, StartError::NotBegun { .. }), "{error}");
        assert_eq!(error.to_string(), format!("data directory {} is not initialized", dir.display()));
        assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), usize::from(dir.exists()));
        std::fs::create_dir_all(&dir).unwrap();
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
    }
    let config = one_of_three(&dir, "test", [1, 2, 3]);
    let (cluster, me, members) =
        (config.initial_cluster.id, config.engine.member, config.initial_cluster.members.clone());
    started_as(config).await;
    let member = restarting(&dir).await.unwrap();
    assert_eq!((member.handle().cluster_id(), member.handle().member_id()), (cluster, me));
    assert_eq!(*member.membership(), members);
    member.stop().await;
}

/// No peer responds, so the member stays at the start of the log and is not ready, also after a restart.
#[tokio::test]
async fn joining_member_can_restart_before_first_contact() {
    let dir = TempDir::new().unwrap();
    let config = one_of_three(dir.path(), "test", [1, 2, 3]);
    let (cluster, me, members) =
        (config.initial_cluster.id, config.engine.member, config.initial_cluster.members.clone());
    let deps = deps_on(real_disk(), Arc::new(Recording::default()));
    let mut member = member::join(config, deps, 7).await.unwrap();
    for _ in 0..2 {
        let handle = member.handle();
        assert_eq!((handle.cluster_id(), handle.member_id()), (cluster, me));
        assert_eq!(*member.membership(), members);
        assert_eq!((handle.status().applied, handle.status().is_ready), (0, false));
        assert_eq!(handle.members().await, None, "it knows no more than it was told");
        member.stop().await;
        assert_eq!(files(&dir.path().join("member/snap"), ""), ["0000000000000000-0000000000000000.snap"]);
        member = restarting(dir.path()).await.unwrap();
    }
    member.stop().await;
}
