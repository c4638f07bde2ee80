//! Restarts of a member whose WAL holds more than it keeps in memory.

use super::recovery::{Keys, config_in, copy, deps_on, starting};
use super::{files, real_disk};
use detcd::clock::RealClock;
use detcd::disk::data_dir::DataDir;
use detcd::disk::wal::{self, WalConfig};
use detcd::member::{self, Deps, MemberConfig, Observer, StartError};
use detcd::metrics::Metrics;
use detcd::peer::grpc::{DialPlain, GrpcTransport};
use detcd_engine::config::Config;
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::MembershipChange;
use detcd_engine::raft::{EntryKind, HardState, LogEntry, LogRecord};
use detcd_engine::release::{FORMAT_MAX, Release, TooNew};
use detcd_engine::request::Request;
use detcd_engine::survivor::SKIPPED;
use detcd_engine::time::Time;
use detcd_testkit::eventually;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

const PUTS: i64 = 100;
const KEYS: i64 = 10;
/// Four values, or a quarter of a segment.
const LOG_BYTES_MAX: usize = 4096;

/// No snapshot is written, so a restart replays the whole WAL.
fn config(dir: &Path, log_bytes_max: usize) -> MemberConfig {
    let config = config_in(dir);
    MemberConfig {
        engine: Config { snapshot_commands_min: u64::MAX, log_bytes_max, ..config.engine },
        ..config
    }
}

async fn with_long_wal() -> TempDir {
    let dir = TempDir::new().unwrap();
    let member = starting(config(dir.path(), LOG_BYTES_MAX)).await.unwrap();
    let keys = Keys::of(&member).await;
    for number in 0..PUTS {
        keys.put(format!("key {}", number % KEYS), &format!("{number:1000}")).await;
        if number % 30 == 29 {
            keys.compact().await;
        }
    }
    member.stop().await;
    assert!(files(&dir.path().join("member/wal"), ".wal").len() > 5);
    assert_eq!(files(&dir.path().join("member/snap"), ".snap").len(), 1);
    dir
}

/// The state hash at each index that the engine reports: the one it starts at, and those it applies.
#[derive(Debug, Default)]
struct Hashes(Mutex<BTreeMap<u64, u128>>);

impl Observer for Hashes {
    fn turn(&self, _: Time, effects: &Effects, _: &Status) {
        self.0.lock().unwrap().extend(effects.applied.iter().copied());
    }
}

fn deps() -> Deps {
    let transport =
        GrpcTransport::new(Arc::new(RealClock::start()), Arc::new(DialPlain), Metrics::new().peers);
    deps_on(real_disk(), Arc::new(transport))
}

async fn hashes_after_restart(source: &Path, log_bytes_max: usize) -> BTreeMap<u64, u128> {
    let dir = TempDir::new().unwrap();
    copy(source, dir.path());
    let mut config = config(dir.path(), log_bytes_max);
    config.engine.reports_hashes = true;
    let hashes = Arc::new(Hashes::default());
    let deps = Deps { observer: Some(Arc::<Hashes>::clone(&hashes)), ..deps() };
    let member = member::start(config, deps, 7).await.unwrap();
    assert_eq!(Keys::of(&member).await.count().await, (KEYS as u64, PUTS + 1));
    member.stop().await;
    hashes.0.lock().unwrap().clone()
}

#[tokio::test]
async fn recovered_state_is_independent_of_log_memory_limit() {
    let source = with_long_wal().await;
    let unstreamed = hashes_after_restart(source.path(), usize::MAX).await;
    assert_eq!(unstreamed.keys().next(), Some(&1));
    for log_bytes_max in [LOG_BYTES_MAX, 0] {
        let streamed = hashes_after_restart(source.path(), log_bytes_max).await;
        // Only the first is compared: the entries that a member writes after its start vary.
        let (index, hash) = streamed.first_key_value().unwrap();
        assert!(*index >= PUTS as u64, "the engine started at index {index}");
        assert_eq!(*hash, unstreamed[index], "at index {index}");
    }
}

/// Otherwise a member that restarts often would never write a snapshot.
#[tokio::test]
async fn replayed_commands_count_towards_next_snapshot() {
    let dir = with_long_wal().await;
    let mut config = config(dir.path(), LOG_BYTES_MAX);
    config.engine.snapshot_commands_min = PUTS as u64;
    let member = starting(config).await.unwrap();
    let snap = dir.path().join("member/snap");
    eventually("a second snapshot", || async { (files(&snap, ".snap").len() == 2).then_some(()) }).await;
    member.stop().await;
}

#[tokio::test]
async fn force_new_cluster_keeps_replayed_writes() {
    let dir = with_long_wal().await;
    let member = starting(config(dir.path(), LOG_BYTES_MAX)).await.unwrap();
    Keys::of(&member).await;
    // It accepts no connection, so the quorum is lost.
    let silent_peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer_urls = vec![format!("http://{}", silent_peer.local_addr().unwrap())];
    let add = MembershipChange::Add { id: MemberId(2), peer_urls, is_learner: false };
    member.handle().request(Request::Membership(add), false).await.unwrap();
    member.stop().await;

    let MemberConfig { engine, data_dir, wal_segment_bytes, .. } = config(dir.path(), LOG_BYTES_MAX);
    let member = member::survive(engine, data_dir, wal_segment_bytes, deps(), 8).await.unwrap();
    assert_eq!(member.membership().len(), 1);
    assert_eq!(Keys::of(&member).await.count().await, (KEYS as u64, PUTS + 1 + i64::from(SKIPPED)));
    member.stop().await;
}

/// Appends a committed entry to the WAL of a stopped member, and returns its index.
async fn commit_entry(dir: &Path, data: Vec<u8>) -> u64 {
    let disk = real_disk();
    let data_dir = DataDir::lock(&disk, dir).await.unwrap();
    let meta = data_dir.read_meta().await.unwrap().unwrap();
    let config = WalConfig {
        dir: data_dir.wal(),
        cluster: meta.cluster,
        member: meta.member,
        incarnation: meta.incarnation,
        segment_bytes: config_in(dir).wal_segment_bytes,
    };
    let mut opened = wal::open(&disk, config, 0).await.unwrap();
    let tail = opened.replay.tail();
    let index = tail.last_index + 1;
    let entries =
        vec![LogEntry { term: tail.last_term, index, kind: EntryKind::Commands, data: data.into() }];
    let hard_state = Some(HardState { commit: index, ..tail.hard_state });
    opened.wal.append_all(&[vec![LogRecord::Append { hard_state, entries }]]).await.unwrap();
    opened.wal.finish().await.unwrap();
    data_dir.release().await;
    index
}

#[tokio::test]
async fn newer_format_entry_fails_startup_at_any_log_limit() {
    let source = with_long_wal().await;
    let found = FORMAT_MAX + 1;
    let index = commit_entry(source.path(), vec![found]).await;
    let contents = |dir: &Path| {
        let (meta, snap) = (std::fs::read(dir.join("member/meta")).unwrap(), dir.join("member/snap"));
        (meta, files(&snap, ""), files(&dir.join("member/wal"), ".wal"))
    };
    for log_bytes_max in [usize::MAX, 0] {
        let dir = TempDir::new().unwrap();
        copy(source.path(), dir.path());
        let error = starting(config(dir.path(), log_bytes_max)).await.unwrap_err();
        let expected = TooNew::Entry { index, found, this: Release::THIS };
        assert!(matches!(&error, StartError::TooNew { cause, .. } if *cause == expected), "{error}");
        assert_eq!(contents(dir.path()), contents(source.path()));
    }
}

#[tokio::test]
async fn undecodable_entry_is_reported() {
    let dir = with_long_wal().await;
    let index = commit_entry(dir.path(), vec![FORMAT_MAX]).await;
    let error = starting(config(dir.path(), 0)).await.unwrap_err().to_string();
    let wal = dir.path().join("member/wal");
    assert!(
        error.starts_with(&format!("cannot replay {}: cannot decode entry {index}: ", wal.display())),
        "{error}"
    );
    assert!(error.ends_with("start the release of detcd that wrote it"), "{error}");
}
