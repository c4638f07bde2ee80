//! An in-memory data directory: one encoded WAL segment, and snapshots.

use super::files::{MemoryFiles, write_manifest};
use super::{read_snapshot, write_snapshot};
use crate::config::Config;
use crate::engine::Recovered;
use crate::ids::MemberId;
use crate::interface::Evidence;
use crate::raft::{HardState, LogRecord, SnapshotMeta};
use crate::snapshot::SnapshotError;
use crate::state::State;
use crate::wal::{
    Chain, ExpectedSegment, LogReplay, LogTail, SegmentHeader, encode_batch, encode_header, read_segment,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The data that survives a crash. The member wrote all of it, so any error in reading it is a bug, and
/// panics.
#[derive(Clone, Debug)]
pub struct MemoryDisk {
    log: Vec<u8>,
    chain: Chain,
    tail: LogTail,
    /// Snapshot files by index. They are manifests if `files` is set.
    snapshots: BTreeMap<u64, Vec<u8>>,
    /// The value files and index runs. `None` if the store keeps all values in memory.
    pub(super) files: Option<MemoryFiles>,
    pub(super) evidence: Evidence,
}

impl MemoryDisk {
    /// Creates a disk that holds only this snapshot.
    pub(super) fn new(
        config: &Config,
        meta: &SnapshotMeta,
        state: &State,
        files: Option<MemoryFiles>,
    ) -> MemoryDisk {
        let header = SegmentHeader {
            cluster: config.cluster,
            member: config.member,
            incarnation: config.incarnation,
            number: 1,
            previous: 0,
            tail: LogTail::default(),
            segment_bytes: 0,
        };
        let (log, chain) = encode_header(&header);
        let (snapshots, evidence) = Default::default();
        let mut disk = MemoryDisk { log, chain, tail: header.tail, snapshots, files, evidence };
        disk.install(meta, state);
        disk
    }

    /// Installs a snapshot of this state, which supersedes the log.
    pub(super) fn install(&mut self, meta: &SnapshotMeta, state: &State) {
        let mut file = write_snapshot(meta.clone(), state.view());
        if self.files.is_some() {
            file = self.import(file, state.history().encode()).expect("a valid snapshot").1;
        }
        self.keep_snapshot(meta.index, file);
        let hard_state = HardState { term: meta.term, vote: MemberId(0), commit: meta.index };
        self.append(&[LogRecord::Installed { hard_state, meta: meta.clone() }]);
    }

    /// Decodes a snapshot. Returns its state, and the file to keep if the state is installed.
    pub(super) fn import(
        &mut self,
        snapshot: Vec<u8>,
        history: Bytes,
    ) -> Result<(State, Vec<u8>), SnapshotError> {
        let Some(files) = &mut self.files else { return Ok((read_snapshot(&snapshot)?.1, snapshot)) };
        let (meta, mut state) = files.import(&snapshot)?;
        state.adopt_history(history);
        let manifest = write_manifest(meta, state.view());
        Ok((state, manifest))
    }

    /// Appends records. Asserts that the term never decreases, and that the vote never changes within a term.
    pub(super) fn append(&mut self, records: &[LogRecord]) {
        for record in records {
            let before = self.tail.hard_state;
            self.tail.note(record);
            let after = self.tail.hard_state;
            assert!(after.term >= before.term, "the term went back: {before:?}, {after:?}");
            let may_vote = after.term > before.term || before.vote == MemberId(0);
            assert!(may_vote || after.vote == before.vote, "a second vote: {before:?}, {after:?}");
        }
        let synced = self.log.len() as u64;
        encode_batch(&mut self.chain, records, synced, &mut self.log);
    }

    /// Stores a snapshot file.
    pub(super) fn keep_snapshot(&mut self, index: u64, bytes: Vec<u8>) {
        self.snapshots.insert(index, bytes);
    }

    /// Recovers the state and the log, as a member does at startup.
    pub(crate) fn recover(&self, config: &Config) -> Recovered {
        let Config { cluster, member, incarnation, .. } = *config;
        let expected = ExpectedSegment { cluster, member, incarnation, number: 1, previous: None };
        let log = Bytes::from(self.log.clone());
        let contents = read_segment(log, &expected, true).expect("the in-memory segment is intact");
        assert_eq!(contents.torn, None, "nothing was torn");
        let mut replay = LogReplay::new();
        replay.begin_segment(&contents.header).expect("the first segment");
        for record in contents.records {
            replay.push(record).expect("this member wrote the log");
        }
        let read = |bytes: &Vec<u8>| match &self.files {
            Some(files) => files.open(bytes),
            None => read_snapshot(bytes).expect("a member's own snapshot"),
        };
        let mut newest_first = self.snapshots.values().rev().map(read);
        let (meta, state) = newest_first
            .find(|(meta, _)| replay.vouches_for(meta.index, meta.term))
            .expect("the oldest snapshot matches the log");
        let log = replay.finish(&meta).expect("the snapshot matches the log");
        Recovered { state, meta, log }
    }
}
