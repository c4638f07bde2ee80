//! The log.

use super::counting::counted;
use super::power::{Kept, Machine, Tree};
use super::{files, real_disk};
use bytes::Bytes;
use detcd::disk::Disk;
use detcd::disk::wal::{self, OpenError, Wal, WalConfig};
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::raft::{EntryKind, HardState, LogEntry, LogRecord, SnapshotMeta};
use detcd_engine::wal::{HEADER_BYTES, WalError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

const ME: MemberId = MemberId(7);

fn config(dir: &Path, segment_bytes: u64) -> WalConfig {
    let (cluster, incarnation) = (ClusterId(1), Incarnation(3));
    WalConfig { dir: dir.to_owned(), cluster, member: ME, incarnation, segment_bytes }
}

fn place(index: u64) -> SnapshotMeta {
    SnapshotMeta { index, term: 1, voters: vec![ME], learners: Vec::new() }
}

fn entry(index: u64, text: &str) -> LogEntry {
    LogEntry { term: 1, index, kind: EntryKind::Commands, data: Bytes::from(format!("{text} {index}")) }
}

/// A batch of one entry that commits the one before it.
fn batch(index: u64, text: &str) -> Vec<LogRecord> {
    let hard_state = Some(HardState { term: 1, vote: ME, commit: index - 1 });
    vec![LogRecord::Append { hard_state, entries: vec![entry(index, text)] }]
}

/// A log that begins after entry 1.
async fn begin(disk: &Arc<dyn Disk>, config: WalConfig) -> Wal {
    let mut wal = Wal::create(disk, config).await.unwrap();
    let hard_state = HardState { term: 1, vote: MemberId(0), commit: 1 };
    wal.append(&[vec![LogRecord::Installed { hard_state, meta: place(1) }]]).await.unwrap();
    wal
}

/// The log read again, and its entries after `from`.
async fn reopen(disk: &Arc<dyn Disk>, config: WalConfig, from: u64) -> (Wal, Vec<LogEntry>) {
    let opened = wal::open(disk, config, 0).await.unwrap();
    (opened.wal, opened.replay.finish(&place(from)).unwrap().entries)
}

#[tokio::test]
async fn entries_survive_rotations_and_restarts() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 1024);
    let mut wal = begin(&disk, config.clone()).await;
    let mut expected = Vec::new();
    for index in 2..60 {
        wal.append(&[batch(index, "entry")]).await.unwrap();
        expected.push(entry(index, "entry"));
        if index % 7 == 0 {
            let found;
            (wal, found) = reopen(&disk, config.clone(), 1).await;
            assert_eq!(found, expected);
        }
    }
    assert!(wal.segments() > 3, "{} segments", wal.segments());
    assert_eq!(files(dir.path(), ".wal").len(), wal.segments());
    assert_eq!(files(dir.path(), ".tmp"), [""; 0]);
    let lengths = files(dir.path(), ".wal").into_iter().map(|name| dir.path().join(name));
    assert!(lengths.map(|path| path.metadata().unwrap().len()).all(|length| length == 1024));
}

#[tokio::test]
async fn oversized_batch_gets_its_own_segment() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 512);
    let mut wal = begin(&disk, config.clone()).await;
    let large = "x".repeat(5000);
    let texts = ["small", &large, &large, "small"];
    let batches: Vec<_> = (2..).zip(texts).map(|(index, text)| batch(index, text)).collect();
    // All in one append: the rotation comes in the middle of it.
    wal.append(&batches).await.unwrap();
    let (mut wal, found) = reopen(&disk, config.clone(), 1).await;
    let expected: Vec<_> = (2..).zip(texts).map(|(index, text)| entry(index, text)).collect();
    assert_eq!(found, expected);
    wal.append(&[batch(6, "more")]).await.unwrap();
    assert_eq!(reopen(&disk, config, 1).await.1.last(), Some(&entry(6, "more")));
}

/// The newest segment as it was before the last batch and after it, and the offset of that batch.
async fn with_a_last_batch(disk: &Arc<dyn Disk>, config: &WalConfig) -> (Vec<u8>, Vec<u8>) {
    let path = config.dir.join("0000000000000001.wal");
    let mut wal = begin(disk, config.clone()).await;
    wal.append(&[batch(2, "kept"), batch(3, "kept")]).await.unwrap();
    let before = std::fs::read(&path).unwrap();
    wal.append(&[batch(4, "torn"), batch(5, "torn")]).await.unwrap();
    (before, std::fs::read(&path).unwrap())
}

#[tokio::test]
async fn torn_last_batch_is_truncated_permanently() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 4096);
    let (before, after) = with_a_last_batch(&disk, &config).await;
    let path = dir.path().join("0000000000000001.wal");
    let from = (0..after.len()).find(|at| before[*at] != after[*at]).unwrap();
    let to = (0..after.len()).rfind(|at| before[*at] != after[*at]).unwrap() + 1;
    for cut in from..to {
        // Both ways in which a write can be torn: its end is missing, or its beginning is.
        for (written, kind) in [(from..cut, "end"), (cut + 1..to, "beginning")] {
            let mut torn = before.clone();
            torn[written.clone()].copy_from_slice(&after[written]);
            std::fs::write(&path, &torn).unwrap();
            let (mut wal, found) = reopen(&disk, config.clone(), 1).await;
            let kept = found.len();
            let is_whole = |index: &usize| found[*index].data.starts_with(b"torn");
            assert!((2..4).contains(&kept), "{kind} missing at {cut}: {found:?}");
            assert!((2..kept).all(|index| is_whole(&index)), "{kind} missing at {cut}: {found:?}");
            // A shorter batch in its place: whatever of the torn one lay behind it must be gone.
            let next = kept as u64 + 2;
            wal.append(&[batch(next, "new")]).await.unwrap();
            drop(wal);
            let (_, found) = reopen(&disk, config.clone(), 1).await;
            assert_eq!(found.len(), kept + 1, "{kind} missing at {cut}: {found:?}");
            assert_eq!(found[kept], entry(next, "new"), "{kind} missing at {cut}");
        }
    }
}

#[tokio::test]
async fn corruption_before_last_batch_reports_file_and_offset() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 4096);
    let (before, after) = with_a_last_batch(&disk, &config).await;
    let path = dir.path().join("0000000000000001.wal");
    let last = (0..after.len()).find(|at| before[*at] != after[*at]).unwrap();
    let header = HEADER_BYTES;
    for at in header..last {
        let mut damaged = after.clone();
        damaged[at] ^= 0x10;
        std::fs::write(&path, &damaged).unwrap();
        let error = wal::open(&disk, config.clone(), 0).await.unwrap_err();
        let OpenError::Segment { cause: WalError::Corrupt { offset, .. }, .. } = &error else {
            panic!("byte {at} damaged: {error}");
        };
        assert!((header as u64..=at as u64).contains(offset), "byte {at} damaged: {error}");
        let text = error.to_string();
        assert!(
            text.starts_with(&format!("{}: corrupt record at offset {offset}", path.display())),
            "{text}"
        );
        assert_eq!(std::fs::read(&path).unwrap(), damaged, "nothing may be written to a damaged log");
    }
    for at in 0..header {
        let mut damaged = after.clone();
        damaged[at] ^= 0x10;
        std::fs::write(&path, &damaged).unwrap();
        let error = wal::open(&disk, config.clone(), 0).await.unwrap_err().to_string();
        assert!(error.starts_with(&path.display().to_string()), "header byte {at}: {error}");
    }
}

/// When the WAL is idle, a closing record shows that the last batch is complete, so damage to it cannot be a
/// torn write.
#[tokio::test]
async fn corruption_in_closed_last_batch_is_rejected() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 4096);
    let mut wal = begin(&disk, config.clone()).await;
    wal.append(&[batch(2, "kept"), batch(3, "kept")]).await.unwrap();
    wal.close_batch().await.unwrap();
    // Once is enough.
    wal.close_batch().await.unwrap();
    let path = dir.path().join("0000000000000001.wal");
    let whole = std::fs::read(&path).unwrap();
    let used = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let closing = (HEADER_BYTES..used).rfind(|at| whole[*at..].starts_with(b"dRec")).unwrap();
    for at in HEADER_BYTES..closing {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        std::fs::write(&path, &damaged).unwrap();
        let error = wal::open(&disk, config.clone(), 0).await.unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("{}: corrupt record at offset ", path.display())),
            "byte {at}: {error}"
        );
        assert!(error.contains("docs/disaster-recovery.md#member-data-loss"), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), damaged, "nothing may be written to a damaged log");
    }
    // Without its closing record the batch counts as well: it was durable, and a process that is killed may be quick.
    let mut unclosed = whole.clone();
    unclosed[closing..].fill(0);
    std::fs::write(&path, &unclosed).unwrap();
    let (mut wal, found) = reopen(&disk, config.clone(), 1).await;
    assert_eq!(found, [entry(2, "kept"), entry(3, "kept")]);
    assert!(std::fs::read(&path).unwrap() == whole, "closed as it was opened");
    // What comes next stands behind the closing record, and says no more than it knows.
    wal.append(&[batch(4, "next")]).await.unwrap();
    let mut torn = std::fs::read(&path).unwrap();
    torn[closing] ^= 1;
    std::fs::write(&path, &torn).unwrap();
    assert_eq!(reopen(&disk, config, 1).await.1.len(), 2, "the power failed before any of it was durable");
}

#[tokio::test]
async fn segment_truncated_at_any_length_is_rejected() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 2048);
    let mut wal = begin(&disk, config.clone()).await;
    let large = "x".repeat(5000);
    wal.append(&[batch(2, "kept"), batch(3, &large)]).await.unwrap();
    for name in files(dir.path(), ".wal") {
        let path = dir.path().join(name);
        let whole = std::fs::read(&path).unwrap();
        for length in [0, 1, HEADER_BYTES - 1, HEADER_BYTES, whole.len() / 2, whole.len() - 1] {
            std::fs::write(&path, &whole[..length]).unwrap();
            let error = wal::open(&disk, config.clone(), 0).await.unwrap_err().to_string();
            assert!(error.starts_with(&path.display().to_string()), "cut to {length}: {error}");
            let says_so = format!("{length} bytes long, expected {};", whole.len());
            assert!(length < HEADER_BYTES || error.contains(&says_so), "cut to {length}: {error}");
        }
        std::fs::write(&path, &whole).unwrap();
    }
    assert_eq!(reopen(&disk, config, 1).await.1.len(), 2);
}

/// The next segment carries the checksum of the closing record: it must be durable by then.
#[tokio::test]
async fn closing_record_is_durable_before_next_segment_starts() {
    let dir = TempDir::new().unwrap();
    let (disk, counts) = counted(real_disk());
    let config = config(dir.path(), 1024);
    let mut wal = begin(&disk, config.clone()).await;
    for index in 2..30 {
        wal.close_batch().await.unwrap();
        let before = (counts.now().1, wal.segments());
        wal.append(&[batch(index, "entry")]).await.unwrap();
        let (syncs, segments) = (counts.now().1 - before.0, wal.segments() - before.1);
        assert_eq!((syncs, segments), if segments == 1 { (3, 1) } else { (1, 0) });
    }
    assert!(wal.segments() > 3);
    assert_eq!(reopen(&disk, config, 1).await.1.len(), 28);
}

#[tokio::test]
async fn missing_or_foreign_segment_is_reported() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 512);
    let mut wal = begin(&disk, config.clone()).await;
    for index in 2..30 {
        wal.append(&[batch(index, "entry")]).await.unwrap();
    }
    drop(wal);
    let second = dir.path().join("0000000000000002.wal");
    let aside = dir.path().join("aside");
    std::fs::rename(&second, &aside).unwrap();
    let error = wal::open(&disk, config.clone(), 0).await.unwrap_err();
    assert!(error.to_string().starts_with(&format!("{} is missing", second.display())), "{error}");
    // Another segment under its name is no segment 2.
    std::fs::copy(dir.path().join("0000000000000003.wal"), &second).unwrap();
    let error = wal::open(&disk, config.clone(), 0).await.unwrap_err().to_string();
    let wrong =
        format!("{}: segment number 2 expected, 3 found; the segment was renamed or", second.display());
    assert!(error.starts_with(&wrong), "{error}");
    std::fs::rename(&aside, &second).unwrap();
    let other = WalConfig { incarnation: Incarnation(4), ..config.clone() };
    let error = wal::open(&disk, other, 0).await.unwrap_err().to_string();
    assert!(error.contains("0000000000000001.wal: incarnation 4 expected, 3 found; "), "{error}");
    reopen(&disk, config, 1).await;
}

#[tokio::test]
async fn wal_replays_after_removing_segments_before_snapshot() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 512);
    let mut wal = begin(&disk, config.clone()).await;
    for index in 2..40 {
        wal.append(&[batch(index, "entry")]).await.unwrap();
    }
    let all = wal.segments();
    for snapshot in [1, 9, 20, 39] {
        wal.remove_up_to(snapshot).await.unwrap();
        assert_eq!(files(dir.path(), ".wal").len(), wal.segments());
        let found;
        (wal, found) = reopen(&disk, config.clone(), snapshot).await;
        let expected: Vec<_> = (snapshot + 1..40).map(|index| entry(index, "entry")).collect();
        assert_eq!(found, expected, "after a snapshot at {snapshot}");
    }
    assert!(wal.segments() < all && wal.segments() >= 1, "{} of {all} segments", wal.segments());
    // The log begins after what an older snapshot holds: that one alone is not enough.
    let opened = wal::open(&disk, config, 0).await.unwrap();
    let error = opened.replay.finish(&place(1)).unwrap_err().to_string();
    assert!(error.starts_with("the newest snapshot is at index 1, but the WAL begins after"), "{error}");
}

#[tokio::test]
async fn many_batches_share_one_write_and_one_sync() {
    let dir = TempDir::new().unwrap();
    let (disk, counts) = counted(real_disk());
    let config = config(dir.path(), 1024 * 1024);
    let mut wal = begin(&disk, config.clone()).await;
    let before = counts.now();
    let batches: Vec<_> = (2..1002).map(|index| batch(index, "entry")).collect();
    wal.append(&batches).await.unwrap();
    assert_eq!(counts.now(), (before.0 + 1, before.1 + 1));
    // Nothing to write is nothing to sync.
    wal.append(&[Vec::new()]).await.unwrap();
    assert_eq!(counts.now(), (before.0 + 1, before.1 + 1));
    assert_eq!(reopen(&disk, config, 1).await.1.len(), 1000);
}

/// A failed sync leaves its pages in the OS cache, marked clean. They can be read, and a second sync
/// succeeds, but a power failure loses them. Found by the simulator.
#[tokio::test]
async fn last_batch_is_rewritten_on_recovery() {
    let dir = TempDir::new().unwrap();
    let (disk, counts) = counted(real_disk());
    let config = config(dir.path(), 64 * 1024);
    let mut wal = begin(&disk, config.clone()).await;
    wal.append(&[batch(2, "durable")]).await.unwrap();
    counts.syncs_fail.store(true, std::sync::atomic::Ordering::SeqCst);
    assert!(wal.append(&[batch(3, "in doubt")]).await.is_err());
    drop(wal);
    counts.syncs_fail.store(false, std::sync::atomic::Ordering::SeqCst);
    let before = counts.now();
    let (_, entries) = reopen(&disk, config, 1).await;
    assert_eq!(entries.len(), 2);
    assert_eq!(counts.now(), (before.0 + 2, before.1 + 1), "written again, synced, and closed");
}

#[tokio::test]
async fn next_segment_is_prepared_when_current_is_half_full() {
    const SEGMENT_BYTES: usize = 4096;
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), SEGMENT_BYTES as u64);
    let mut wal = begin(&disk, config.clone()).await;
    let newest = dir.path().join("0000000000000001.wal");
    let mut index = 1;
    loop {
        index += 1;
        wal.append(&[batch(index, "entry")]).await.unwrap();
        assert!(wal.make_room().await.unwrap());
        let written = 1 + std::fs::read(&newest).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
        let prepared = files(dir.path(), ".tmp").len();
        assert_eq!(prepared, usize::from(written > SEGMENT_BYTES / 2), "after {written} bytes");
        if written > SEGMENT_BYTES * 3 / 4 {
            break;
        }
    }
    // A batch that does not fit into the prepared segment gets a larger one.
    let large = "x".repeat(2 * SEGMENT_BYTES);
    wal.append(&[batch(index + 1, &large), batch(index + 2, "more")]).await.unwrap();
    assert_eq!(reopen(&disk, config, 1).await.1.len() as u64, index + 1);
}

/// A torn batch can be as large as a request, and all of it must be erased.
#[tokio::test]
async fn large_torn_tail_is_zeroed() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 5 * 1024 * 1024);
    let mut wal = begin(&disk, config.clone()).await;
    // Too much for the first segment, which is small.
    let kept = "kept".repeat(256 * 1024);
    wal.append(&[batch(2, &kept)]).await.unwrap();
    let path = dir.path().join("0000000000000002.wal");
    let before = std::fs::read(&path).unwrap();
    wal.append(&[batch(3, &"x".repeat(3 * 1024 * 1024))]).await.unwrap();
    let mut torn = std::fs::read(&path).unwrap();
    let from = (0..torn.len()).find(|at| before[*at] != torn[*at]).unwrap();
    torn[from..from + 100].fill(0);
    std::fs::write(&path, &torn).unwrap();
    assert_eq!(reopen(&disk, config, 1).await.1, [entry(2, &kept)]);
    let after = std::fs::read(&path).unwrap();
    assert_eq!((after.len(), after.iter().filter(|byte| **byte == b'x').count()), (before.len(), 0));
}

#[tokio::test]
async fn non_segment_files_are_ignored() {
    let (disk, dir) = (real_disk(), TempDir::new().unwrap());
    let config = config(dir.path(), 1024);
    for name in ["notes.txt", "1.wal", "00000000000000xx.wal", "0000000000000009.wal.old", "next.wal.tmp"] {
        std::fs::write(dir.path().join(name), "not a segment").unwrap();
    }
    let error = wal::open(&disk, config.clone(), 0).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("{} contains no WAL segments; ", dir.path().display())), "{error}");
    drop(begin(&disk, config.clone()).await);
    assert_eq!(reopen(&disk, config, 1).await.0.segments(), 1);
}

#[tokio::test]
async fn restart_keeps_the_space_of_the_next_segment() {
    let machine = Machine::with(&Tree::from([(PathBuf::from("/wal"), None)]));
    let (config, next) = (config(Path::new("/wal"), 512), Path::new("/wal/next.wal.tmp"));
    let mut wal = begin(&machine.boot(), config.clone()).await;
    let mut indexes = 2..;
    while !machine.holds(next) {
        wal.append(&[batch(indexes.next().unwrap(), "entry")]).await.unwrap();
        assert!(wal.make_room().await.unwrap());
    }
    drop(wal);
    let mut wal = reopen(&machine.boot(), config, 1).await.0;
    // Something else takes all free space.
    machine.has_room_for(Some(machine.left(Kept::All, Kept::All).values().flatten().map(Vec::len).sum()));
    assert!(wal.make_room().await.unwrap());
}

/// If a crash persisted only the later of several removals, the gap would look like data loss.
#[tokio::test]
async fn wal_replays_after_crash_during_segment_removal() {
    let machine = Machine::with(&Tree::from([(PathBuf::from("/wal"), None)]));
    let config = config(Path::new("/wal"), 512);
    let mut wal = begin(&machine.boot(), config.clone()).await;
    for index in 2..30 {
        wal.append(&[batch(index, "entry")]).await.unwrap();
    }
    let all = wal.segments();
    machine.remember();
    wal.remove_up_to(25).await.unwrap();
    assert!(wal.segments() + 3 < all, "{} of {all} segments", wal.segments());
    for left in machine.left_at_any_time().into_keys() {
        assert_eq!(reopen(&Machine::with(&left).boot(), config.clone(), 25).await.1.len(), 4);
    }
}
