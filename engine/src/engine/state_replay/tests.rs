//! Compares the streamed replay with one that keeps the whole log in memory.

use super::*;
use crate::command::{Caller, Command, DowngradeStep, EntryBuilder, Proposal, encode};
use crate::config::Config;
use crate::engine::Engine;
use crate::ids::{CommandId, LeaseId};
use crate::memory_member::{config, first_state};
use crate::raft::{EntryKind, HardState};
use crate::random::Random;
use crate::release::FORMAT_MAX;
use crate::request::{PutLease, PutRequest, PutValue};
use crate::time::Time;
use bytes::{Bytes, BytesMut};

const ME: MemberId = MemberId(1);

/// A follower's WAL, and the snapshots that it could start from.
struct History {
    random: Random,
    records: Vec<LogRecord>,
    snapshots: Vec<State>,
    /// The state at the commit index.
    state: State,
    uncommitted: Vec<LogEntry>,
    term: u64,
    commands: u64,
}

impl History {
    fn new(seed: u64) -> History {
        let state = State { version: Release::THIS, ..first_state(3).1 };
        let mut history = History {
            random: Random::new(seed),
            records: Vec::new(),
            snapshots: Vec::new(),
            state,
            uncommitted: Vec::new(),
            term: 1,
            commands: 0,
        };
        history.record_installation();
        history
    }

    fn draw(seed: u64) -> History {
        let mut history = History::new(seed);
        for _ in 0..history.random.below(80) {
            match history.random.below(40) {
                0 => history.install(),
                1 => history.snapshots.push(history.state.clone()),
                2..8 => history.elect(),
                _ => {
                    let count = history.random.below(4);
                    let data = (0..count).map(|_| history.entry_data()).collect();
                    let committed = history.random.below(history.uncommitted.len() as u64 + count + 1);
                    history.append(data, committed as usize);
                }
            }
        }
        history
    }

    fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: MemberId(0), commit: self.state.applied().0 }
    }

    fn entry_data(&mut self) -> Bytes {
        let mut entry = EntryBuilder::new(FORMAT_MAX, 0);
        let older = Release::THIS.before().unwrap();
        for _ in 0..=self.random.below(3) {
            let command = match self.random.below(20) {
                0 => Command::Downgrade(DowngradeStep::Enable(older)),
                1 => Command::Downgrade(DowngradeStep::Lower(older)),
                2..5 => Command::Compact(self.state.mvcc.revision()),
                _ => Command::Put(PutRequest {
                    key: format!("key {}", self.random.below(5)).into(),
                    value: PutValue::Set(vec![self.commands as u8; self.random.below(100) as usize].into()),
                    lease: PutLease::Set(LeaseId(0)),
                    prev_kv: false,
                }),
            };
            self.commands += 1;
            let id = CommandId { member: MemberId(2), boot: 1, number: self.commands };
            entry.push(&encode(&mut BytesMut::new(), &Proposal { id, caller: Caller::Member, command }));
        }
        entry.finish()
    }

    fn stage(&mut self, data: Vec<Bytes>) -> Vec<LogEntry> {
        let first = self.state.applied().0 + self.uncommitted.len() as u64 + 1;
        let entry = |(index, data)| LogEntry { term: self.term, index, kind: EntryKind::Commands, data };
        let entries: Vec<LogEntry> = (first..).zip(data).map(entry).collect();
        self.uncommitted.extend(entries.clone());
        entries
    }

    /// Appends one record with new entries, which also commits the oldest `committed` entries.
    fn append(&mut self, data: Vec<Bytes>, committed: usize) {
        let entries = self.stage(data);
        for entry in self.uncommitted.drain(..committed) {
            // Some tests append entries that cannot be decoded.
            drop(apply_offline(&mut self.state, &entry));
        }
        self.records.push(LogRecord::Append { hard_state: Some(self.hard_state()), entries });
    }

    /// Simulates a new leader that replaces some of the uncommitted entries.
    fn elect(&mut self) {
        self.term += 1;
        let kept = self.random.below(self.uncommitted.len() as u64 + 1);
        self.uncommitted.truncate(kept as usize);
        let data = if self.random.below(2) == 0 { Bytes::new() } else { self.entry_data() };
        self.append(vec![data], 0);
    }

    /// Simulates a new leader whose snapshot replaces the log. The snapshot's index may be below the log's
    /// last index.
    fn install(&mut self) {
        self.term += 1;
        self.uncommitted.clear();
        let data = (0..=self.random.below(4)).map(|_| self.entry_data()).collect();
        self.stage(data);
        for entry in self.uncommitted.drain(..) {
            apply_offline(&mut self.state, &entry).unwrap();
        }
        self.record_installation();
    }

    fn record_installation(&mut self) {
        self.records.push(LogRecord::Installed { hard_state: self.hard_state(), meta: meta_of(&self.state) });
        self.snapshots = vec![self.state.clone()];
    }

    fn first_pass(&self, mut log: LogReplay) -> LogReplay {
        self.records.iter().for_each(|record| log.push(record.clone()).unwrap());
        log
    }

    fn unstreamed(&self, snapshot: &State) -> Recovered {
        let meta = meta_of(snapshot);
        let log = self.first_pass(LogReplay::new()).finish(&meta).unwrap();
        Recovered { state: snapshot.clone(), meta, log }
    }

    fn begin_second_pass(&self, snapshot: &State, bytes_max: usize) -> Result<StateReplay, StateReplayError> {
        let meta = meta_of(snapshot);
        let log = self.first_pass(LogReplay::bounded(meta.index, bytes_max));
        StateReplay::new(log, &meta, snapshot.clone(), ME, Release::THIS)
    }

    fn streamed(
        &self,
        snapshot: &State,
        bytes_max: usize,
    ) -> Result<(Recovered, Replayed), StateReplayError> {
        let mut replay = self.begin_second_pass(snapshot, bytes_max)?;
        self.records.iter().try_for_each(|record| replay.push(record))?;
        replay.finish()
    }
}

fn data_bytes(entries: &[LogEntry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}

/// Applies the committed tail, and returns everything that a restart must not change.
fn outcome(mut engine: Engine) -> (u128, u64, Release, Option<u64>, Checkpoints) {
    let checkpoint = engine.take_effects().checkpoint.map(|checkpoint| checkpoint.meta.index);
    (
        engine.state.hash(),
        engine.raft.last_index(),
        engine.checkpoints.storage_version(),
        checkpoint,
        engine.checkpoints,
    )
}

#[test]
fn streamed_replay_matches_unstreamed_replay() {
    let (mut streamed_runs, mut downgrades) = (0, 0);
    for seed in 0..300 {
        let history = History::draw(seed);
        let config = Config { snapshot_commands_min: seed, ..config(ME.0) };
        for snapshot in &history.snapshots {
            let whole = history.unstreamed(snapshot).log;
            let expected =
                outcome(Engine::recover(config.clone(), history.unstreamed(snapshot), 1, Time::ZERO));
            assert_eq!(expected.0, history.state.hash(), "seed {seed}");
            for bytes_max in [0, 1, 200, 1000, 5000, usize::MAX] {
                let case = format!("seed {seed}, snapshot {}, bound {bytes_max}", snapshot.applied().0);
                let (recovered, replayed) = history.streamed(snapshot, bytes_max).expect(&case);
                let Recovered { state, meta, log } = &recovered;
                let (applied, tail) = whole.entries.split_at((meta.index - snapshot.applied().0) as usize);
                assert_eq!((log.hard_state, &log.entries[..]), (whole.hard_state, tail), "{case}");
                assert!(meta.index <= whole.hard_state.commit, "{case}");
                assert!(data_bytes(tail) <= bytes_max || meta.index == whole.hard_state.commit, "{case}");
                assert!(applied.is_empty() || bytes_max < usize::MAX, "{case}");
                assert!(applied.is_empty() || !state.mvcc.is_sweeping(), "{case}");
                streamed_runs += u32::from(!applied.is_empty() && !tail.is_empty());
                downgrades += u32::from(state.cluster_version() < snapshot.cluster_version());
                let engine = Engine::recover_replayed(config.clone(), recovered, replayed, 1, Time::ZERO);
                assert_eq!(outcome(engine), expected, "{case}");
            }
        }
    }
    assert!(streamed_runs > 300 && downgrades > 30, "{streamed_runs} streamed, {downgrades} downgrades");
}

#[test]
fn newest_entries_within_bound_are_kept() {
    let mut history = History::new(1);
    let data = history.entry_data();
    history.append(vec![data.clone(); 5], 5);
    for (bytes_max, kept) in [(2 * data.len() - 1, 1), (2 * data.len(), 2), (5 * data.len(), 5)] {
        let (recovered, _) = history.streamed(&history.snapshots[0], bytes_max).unwrap();
        assert_eq!(recovered.log.entries.len(), kept, "bound {bytes_max}");
    }
}

#[test]
fn data_of_a_later_release_gives_the_same_error_at_any_bound() {
    let mut history = History::new(1);
    let (readable, too_new) = (history.entry_data(), Bytes::from(vec![FORMAT_MAX + 1; 10]));
    history.append(vec![readable.clone(), too_new.clone(), readable, too_new], 4);
    let later = Release { minor: Release::THIS.minor + 1, ..Release::THIS };
    let first = &history.snapshots[0];
    for snapshot in [first, &State { version: later, ..first.clone() }] {
        let expected = history.unstreamed(snapshot).check_release(ME, Release::THIS).unwrap_err();
        for bytes_max in [0, 10, usize::MAX] {
            assert_eq!(history.streamed(snapshot, bytes_max).unwrap_err(), expected.clone().into());
        }
    }
}

#[test]
fn undecodable_entry_is_an_error() {
    let mut history = History::new(1);
    history.append(vec![Bytes::from(vec![FORMAT_MAX])], 1);
    let error = history.streamed(&history.snapshots[0], 0).unwrap_err();
    assert!(matches!(error, StateReplayError::Entry { index: 2, .. }), "{error}");
}

#[test]
fn incomplete_second_pass_is_an_error() {
    let mut history = History::new(1);
    let data = history.entry_data();
    history.append(vec![data], 1);
    let replay = history.begin_second_pass(&history.snapshots[0], 0).unwrap();
    assert_eq!(replay.finish().unwrap_err(), ReplayError::Gap { last: 1, found: 3 }.into());
}
