//! A paged state with its files in memory must behave exactly like a resident one.

use super::*;
use crate::command::{Caller, Command, Proposal};
use crate::effects::{Read, ReadQuery};
use crate::etcd_file::{Export, FileHash, HashKv};
use crate::ids::{CommandId, LeaseId, MemberId, RequestId};
use crate::key_range::KeyRange;
use crate::memory_member::files::{MemoryFiles, write_manifest};
use crate::memory_member::{first_state, write_snapshot};
use crate::mvcc::FileChanges;
use crate::random::Random;
use crate::request::*;
use crate::snapshot::{Reader, SnapshotError, Writer, meta_of};
use crate::state::{Outcome, State};
use bytes::Bytes;

const FILE_BYTES: u64 = 1000;

/// Test helpers.
impl MemoryFiles {
    fn page(&mut self, resident: &State) -> State {
        self.import(&write_snapshot(meta_of(resident), resident.view())).unwrap().1
    }

    fn flush_all(&mut self, state: &mut State) {
        state.seal_buffer(0);
        self.flush(&state.view()).into_iter().for_each(|update| state.update_files(update));
    }

    fn clean_up_all(&mut self, state: &mut State) {
        let updates = self.clean_up(&state.view(), CleanupPlan::SparseFiles, FILE_BYTES);
        updates.into_iter().for_each(|update| state.update_files(update));
    }

    /// Writes a manifest, deletes all files that it does not name, and reads the state back.
    fn restart(&mut self, state: &State) -> State {
        let manifest = write_manifest(meta_of(state), state.view());
        let list = named_files(&manifest).unwrap().unwrap();
        self.files.retain(|number, _| {
            list.runs.contains(number) || list.values.iter().any(|file| file.0 == *number)
        });
        self.open(&manifest).1
    }

    /// The state of a peer that has received `Writer::sequential`'s snapshot.
    fn transfer(&self, state: &State) -> State {
        let (mut writer, mut reader) = (Writer::sequential(meta_of(state), state.view()), Reader::new());
        let mut addresses = Vec::new();
        loop {
            addresses.extend(writer.upcoming().iter().filter_map(|stub| Some(stub.external()?.address)));
            self.load(state.values(), writer.upcoming());
            let Some(piece) = writer.next_piece() else { break };
            reader.push(&piece).unwrap();
        }
        assert!(addresses.is_sorted(), "values were read out of order: {addresses:?}");
        reader.finish().unwrap().1
    }

    fn evaluate(&self, state: &State, query: ReadQuery) -> Result<Response, RequestError> {
        let id = RequestId { member: MemberId(1), boot: 1, counter: 1 };
        let mut read = Read { id, view: state.mvcc.view(), query, term: 1 };
        while let Some(missing) = read.missing_values() {
            assert!(read.may_read_values());
            read.view.provide(self.provide(missing));
        }
        let mut response = read.evaluate()?.response;
        self.load(state.values(), response.stubs());
        Ok(response)
    }

    /// Applies a command in slices of one key.
    fn apply(&self, state: &mut State, command: &Command) -> Result<Option<Response>, RequestError> {
        let id = CommandId { member: MemberId(1), boot: 1, number: 0 };
        let proposal = Proposal { id, caller: Caller::Member, command: command.clone() };
        while let Some(missing) = state.missing_values(std::slice::from_ref(&proposal)) {
            state.provide(self.provide(missing));
        }
        let mut progress = state.admit(&proposal).unwrap();
        let slice_keys = if state.values().is_paged() { 1 } else { u64::MAX };
        let applied = std::iter::repeat_with(|| state.resume(command, &mut progress, &mut { slice_keys }))
            .flatten()
            .next();
        state.forget_provided();
        let mut response = match applied.unwrap().outcome? {
            Outcome::Put(prev) => Response::Put(prev),
            Outcome::DeleteRange(deleted) => Response::DeleteRange(deleted),
            Outcome::Txn(done) => Response::Txn(done),
            Outcome::UnfinishedTxn(rest, _) => self.evaluate(state, ReadQuery::Rest(rest))?,
            _ => return Ok(None),
        };
        self.load(state.values(), response.stubs());
        Ok(Some(response))
    }

    /// Returns the state's snapshot, its etcd backup, and its `HashKV` and `Hash` checksums.
    fn exports(&self, state: &State) -> (Vec<u8>, Vec<u8>, u32, Option<u32>) {
        let snapshot = self.export(meta_of(state), &state.view());
        let (mut export, mut backup) = (Export::new(state.view()), Vec::new());
        let length = std::iter::repeat_with(|| export.measure()).flatten().next().unwrap();
        while (backup.len() as u64) < length {
            self.load(state.values(), export.upcoming());
            backup.extend(export.next_piece(4096).unwrap_or_default());
        }
        let mut file_hash = FileHash::begin(state.view());
        let file_hash = std::iter::repeat_with(|| file_hash.go_on(7)).flatten().next();
        (snapshot, backup, HashKv::begin(state.mvcc.current(), 0).unwrap().finish().crc, file_hash)
    }
}

fn key(random: &mut Random) -> Bytes {
    vec![b'a' + random.below(12) as u8].into()
}

/// Uses few distinct lengths and contents, so that compares often tie.
fn value(random: &mut Random) -> Bytes {
    let mut value = vec![b'x'; [0, 5, 40, 40, 41, 300][random.below(6) as usize]];
    value.last_mut().into_iter().for_each(|last| *last += random.below(2) as u8);
    value.into()
}

fn range(random: &mut Random) -> KeyRange {
    match random.below(3) {
        0 => KeyRange::Span { start: key(random), end: key(random) },
        _ => KeyRange::One(key(random)),
    }
}

fn put(random: &mut Random) -> PutRequest {
    let value = if random.below(5) == 0 { PutValue::Keep } else { PutValue::Set(value(random)) };
    PutRequest {
        key: key(random),
        value,
        lease: PutLease::Set(LeaseId(random.below(2).cast_signed())),
        prev_kv: true,
    }
}

fn read(random: &mut Random) -> RangeRequest {
    let target = [SortTarget::Key, SortTarget::Value][random.below(2) as usize];
    RangeRequest {
        target,
        order: SortOrder::Descend,
        limit: random.below(3),
        ..RangeRequest::of(range(random))
    }
}

fn compares(random: &mut Random) -> Vec<Compare> {
    let results =
        [CompareResult::Equal, CompareResult::NotEqual, CompareResult::Less, CompareResult::Greater];
    let count = random.below(3);
    let compare = |_| {
        let result = results[random.below(4) as usize];
        Compare { range: range(random), result, operand: CompareOperand::Value(value(random)) }
    };
    (0..count).map(compare).collect()
}

fn txn(random: &mut Random, depth: u64) -> Txn {
    let mut branch = || {
        let count = random.below(3);
        let op = |_| match random.below(3 + depth) {
            0 => TxnOp::Put(put(random)),
            1 => TxnOp::Range(read(random)),
            2 => TxnOp::DeleteRange(DeleteRangeRequest { range: range(random), prev_kv: true }),
            _ => TxnOp::Txn(txn(random, depth - 1)),
        };
        (0..count).map(op).collect()
    };
    let (success, failure) = (branch(), branch());
    Txn { compares: compares(random), success, failure }
}

fn command(random: &mut Random, revision: i64) -> Command {
    match random.below(20) {
        0 => Command::Compact(revision - random.below(4).cast_signed()),
        1 => Command::LeaseRevoke(LeaseId(1)),
        2 | 3 => Command::LeaseGrant { id: LeaseId(1), ttl_secs: 10 },
        4 => Command::DeleteRange(DeleteRangeRequest { range: range(random), prev_kv: true }),
        5..11 => crate::txn::check(txn(random, 2), 128).map_or(Command::Compact(0), Command::Txn),
        _ => Command::Put(put(random)),
    }
}

#[test]
fn paged_state_matches_resident_state() {
    for seed in 0..150 {
        let outcome = std::panic::catch_unwind(|| compare_states(seed));
        assert!(
            outcome.is_ok(),
            "seed {seed} failed; replay: cargo test -p detcd-engine paged_state_matches"
        );
    }
}

fn compare_states(seed: u64) {
    let (mut random, mut disk, mut resident) = (Random::new(seed), MemoryFiles::default(), first_state(1).1);
    let mut paged = disk.page(&resident);
    for _ in 0..300 {
        let command = command(&mut random, resident.mvcc.revision());
        assert_eq!(disk.apply(&mut paged, &command), disk.apply(&mut resident, &command), "{command:?}");
        assert_eq!(paged.hash(), resident.hash(), "{command:?}");
        let reads = vec![TxnOp::Range(read(&mut random))];
        let query =
            ReadQuery::Txn(Txn { compares: compares(&mut random), success: reads, failure: Vec::new() });
        assert_eq!(disk.evaluate(&paged, query.clone()), disk.evaluate(&resident, query));
        paged.mvcc.compact_slice(random.below(4) as usize);
        match random.below(40) {
            0..8 => disk.flush_all(&mut paged),
            8..12 => {
                disk.flush_all(&mut paged);
                disk.clean_up_all(&mut paged);
                paged = disk.restart(&paged);
            }
            12 => paged = disk.page(&resident),
            13 => drop(paged.seal_buffer(0)),
            _ => {}
        }
    }
    assert!(disk.exports(&paged) == disk.exports(&resident));
    assert_eq!(disk.transfer(&paged).hash(), resident.hash());
}

/// Applies random commands. Returns the final, flushed state, and the state after each command.
fn random_history(random: &mut Random, disk: &mut MemoryFiles) -> (State, Vec<State>) {
    let (mut state, mut past) = (disk.page(&first_state(1).1), Vec::new());
    for _ in 0..20 + random.below(100) {
        let command = command(random, state.mvcc.revision());
        _ = disk.apply(&mut state, &command);
        state.mvcc.compact_slice(random.below(4) as usize);
        past.push(state.clone());
        if random.below(10) == 0 {
            disk.flush_all(&mut state);
            (random.below(4) == 0).then(|| disk.clean_up_all(&mut state));
        }
    }
    disk.flush_all(&mut state);
    (state, past)
}

#[test]
fn hashes_at_past_revision_match_earlier_state() {
    for seed in 0..100 {
        let replay = format!("seed {seed}; replay: cargo test -p detcd-engine hashes_at_past_revision");
        let (state, past) = random_history(&mut Random::new(seed), &mut MemoryFiles::default());
        for State { mvcc: mut then, .. } in past {
            let mut hash_at = |compacted: i64| {
                _ = then.compact(compacted);
                (compacted <= then.revision()).then(|| (then.hash(), then.revision()))
            };
            let whole = hash_at(state.mvcc.compacted_revision());
            let expected = whole.and_then(|(whole, revision)| Some((whole, hash_at(revision)?.0)));
            assert_eq!(state.view().hashes_at(then.revision()), expected, "{replay}");
        }
    }
}

#[test]
fn rebuilt_index_lacks_only_reported_revisions() {
    let live = |state: &State| Vec::from_iter(state.mvcc.current().live(&KeyRange::From(Bytes::new())));
    let mut outcomes = [0; 3];
    for seed in 0..1500 {
        let replay = format!("seed {seed}; replay: cargo test -p detcd-engine rebuilt_index_lacks");
        let (mut random, mut disk) = (Random::new(seed), MemoryFiles::default());
        let (state, past) = random_history(&mut random, &mut disk);
        let backup = past.get(random.below(2 * past.len() as u64) as usize).unwrap_or(&state);
        let backup = (random.below(5) > 0).then_some(backup);
        let (mut manifest, mut reindex) = (Reader::paged(true), Reindex::default());
        manifest.push(&write_manifest(meta_of(&state), state.view())).unwrap();
        for number in state.values().run_numbers() {
            let (mut run, file) = (RunReader::new(FileId::new(number)), &disk.files[&number]);
            let length =
                if random.below(4) == 0 { random.below(file.len() as u64) as usize } else { file.len() };
            run.push(&file[..length]).unwrap();
            assert_eq!(run.salvage(&mut reindex, true), length == file.len(), "{replay}");
        }
        let (_, rebuilt, fidelity) =
            reindex.finish(manifest, Vec::new(), backup).unwrap_or_else(|error| panic!("{error}; {replay}"));
        let gap = match fidelity {
            Fidelity::Gap(gap) => Some(gap),
            _ => None,
        };
        outcomes[usize::from(gap.is_some()) + usize::from(rebuilt.hash() != state.hash())] += 1;
        let backed_up = backup.map_or(0, |backup| backup.mvcc.revision());
        assert!(gap.as_ref().is_none_or(|gap| *gap.start() > backed_up), "{replay}");
        for record in live(&state) {
            let is_kept = rebuilt.mvcc.get(record.key()).is_some_and(|kept| kept.hash() == record.hash());
            assert!(
                is_kept || gap.as_ref().is_some_and(|gap| gap.contains(&record.mod_revision())),
                "{replay}"
            );
        }
        assert!(gap.is_some() || live(&rebuilt).len() == live(&state).len(), "{replay}");
    }
    assert!(!outcomes.contains(&0), "verified, unverified, and with a gap: {outcomes:?}");
}

#[test]
fn budget_estimate_counts_every_change_in_revision() {
    let (mut disk, mut random) = (MemoryFiles::default(), Random::new(1));
    let mut state = disk.page(&first_state(1).1);
    let success = (0..50_000u32).map(|number| {
        let (key, value) = (format!("{number:040}").into(), PutValue::Set(vec![b'v'; 40].into()));
        TxnOp::Put(PutRequest { key, value, lease: PutLease::Set(LeaseId(0)), prev_kv: false })
    });
    let puts = Txn { compares: Vec::new(), success: success.collect(), failure: Vec::new() };
    disk.apply(&mut state, &Command::Txn(puts)).unwrap();
    for is_compacted in [false, true] {
        if is_compacted {
            let put = PutRequest {
                value: PutValue::Set("".into()),
                lease: PutLease::Set(LeaseId(0)),
                ..put(&mut random)
            };
            disk.apply(&mut state, &Command::Put(put)).unwrap();
            disk.apply(&mut state, &Command::Compact(3)).unwrap();
        }
        disk.flush_all(&mut state);
        let mut estimate = BudgetEstimate::new(state.mvcc.compacted_revision());
        for number in state.values().run_numbers() {
            disk.files[&number].chunks(1000).for_each(|chunk| estimate.push(chunk).unwrap());
            estimate.end_run();
        }
        let needed_bytes = budget_for(&disk.restart(&state));
        assert!(estimate.budget_bytes().abs_diff(needed_bytes) <= 1 << 20, "{estimate:?} for {needed_bytes}");
    }
}

#[test]
fn disk_use_falls_to_twice_the_kept_data_after_a_compaction() {
    let (mut random, mut disk) = (Random::new(1), MemoryFiles::default());
    let mut state = disk.page(&first_state(1).1);
    for number in 0..3000 {
        let (key, value) = (format!("{:03}", random.below(200)).into(), PutValue::Set(vec![7; 200].into()));
        let put = PutRequest { key, value, lease: PutLease::Set(LeaseId(0)), prev_kv: false };
        disk.apply(&mut state, &Command::Put(put)).unwrap();
        if number % 5 == 4 {
            disk.flush_all(&mut state);
        }
    }
    let used_bytes = |disk: &MemoryFiles| disk.files.values().map(Bytes::len).sum::<usize>();
    assert!(used_bytes(&disk) > 3000 * 200);
    disk.apply(&mut state, &Command::Compact(3001)).unwrap();
    disk.clean_up_all(&mut state);
    disk.restart(&state);
    assert!(used_bytes(&disk) < 2 * 200 * 203, "{} bytes", used_bytes(&disk));
}

#[test]
fn files_whose_guessed_boundary_is_within_a_value_are_rewritten_together() {
    let _probe = crate::simulation::require_probe("guessed_boundary_within_value");
    for (first_bytes, expected) in [(50, vec![3]), (100, vec![1, 2])] {
        let mut files = MemoryFiles::default();
        let mut state = files.page(&first_state(1).1);
        for (key, value_bytes) in [(b"a", first_bytes), (b"b", 100), (b"c", 100)] {
            let mut write = state.mvcc.write();
            write.put(key, &vec![1; value_bytes], LeaseId(0));
            write.finish();
        }
        files.flush_all(&mut state);
        let first = ValueFile::guess(FileId::new(101), 100, None);
        let second = ValueFile::guess(FileId::new(102), 100, Some(&first));
        let removed = state.values().files().map(|(number, _)| number).collect();
        let unchanged = state.values().files.as_ref().unwrap().update();
        state.update_files(FilesUpdate::of(FileChanges {
            removed,
            values: vec![first.into(), second.into()],
            ..unchanged
        }));
        let urgency = Urgency { corrupt_files: [101, 102].into(), is_disk_full: false };
        let mut cleanup = Cleanup::begin(state.view(), FILE_BYTES, urgency).unwrap();
        let rewrites = std::iter::repeat_with(|| cleanup.step()).flatten().next().unwrap();
        assert_eq!(rewrites.iter().map(|rewrite| rewrite.stubs.len()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn checkpoint_writes_only_changed_leases() {
    let mut disk = MemoryFiles::default();
    let mut state = disk.page(&first_state(1).1);
    for id in 1..=10_000 {
        state.leases.grant(LeaseId(id), 10).unwrap();
    }
    disk.flush_all(&mut state);
    for round in 1..=6 {
        // A rewrite of the index that finishes after the next flush must not undo that flush's changes.
        let rewritten = disk.clean_up(&state.view(), CleanupPlan::SparseFilesAndIndex, FILE_BYTES);
        state.leases.revoke(LeaseId(round * 1000)).unwrap();
        state.leases.grant(LeaseId(-round), 10).unwrap();
        if round % 2 == 0 {
            state.mvcc.write().put(b"key", b"value", LeaseId(-round));
        }
        let used_bytes = |disk: &MemoryFiles| disk.files.values().map(Bytes::len).sum::<usize>();
        let before_bytes = used_bytes(&disk);
        disk.flush_all(&mut state);
        let written_bytes =
            used_bytes(&disk) - before_bytes + write_manifest(meta_of(&state), state.view()).len();
        assert!(written_bytes < 1000, "round {round} wrote {written_bytes} bytes");
        rewritten.into_iter().for_each(|update| state.update_files(update));
        let restarted = disk.restart(&state);
        assert_eq!(restarted.leases.view(), state.leases.view());
        state = restarted;
    }
}

/// A paged state with one value of 100 bytes for each of `contents`.
fn with_values(disk: &mut MemoryFiles, contents: std::ops::Range<u8>) -> State {
    let mut state = disk.page(&first_state(1).1);
    for (key, content) in (0..).zip(contents) {
        state.mvcc.write().put(&[key], &[content; 100], LeaseId(0));
    }
    state
}

/// Transfers a state to a receiver that has the first ten values of `earlier`. Returns the value bytes that
/// it stores.
fn resume(earlier: &State, later: &State, omits_values: bool) -> Result<usize, SnapshotError> {
    let (mut receipt, mut file) = (Receipt::default(), ValueFileWriter::new(FileId::new(7)));
    for stub in earlier.mvcc.history_from(0).take(10) {
        receipt.push(stub);
        file.push(stub);
    }
    let (mut received, file) = (Received::default(), file.finish().1);
    assert!(Receipt::decode(7, receipt.encode(7).into()).unwrap().add_to(&mut received, &file));
    assert!(!receipt.add_to(&mut received, &file), "the addresses repeat");
    let revision = if omits_values { received.resume_revision() } else { 0 };
    let mut writer = Writer::sequential(meta_of(later), later.view()).resuming_at(revision);
    let mut reader = Reader::resuming(received);
    loop {
        assert!(writer.upcoming().iter().all(|record| record.mod_revision() >= revision));
        MemoryFiles::default().load(later.values(), writer.upcoming());
        let Some(piece) = writer.next_piece() else { break };
        reader.push(&piece)?;
    }
    let stored_bytes = reader.take_values().1.len();
    let (_, state) = reader.finish_paged(vec![file], Vec::new())?;
    let location = state.values().locate(&state.mvcc.get(&[5]).unwrap());
    assert_eq!(location, omits_values.then_some(Location { file: 7, offset: 500 }));
    Ok(stored_bytes)
}

#[test]
fn resumed_transfer_reuses_only_identical_versions() {
    let mut disk = MemoryFiles::default();
    let (earlier, mut later) = (with_values(&mut disk, 0..12), with_values(&mut disk, 0..15));
    later.mvcc.write().delete_range(&KeyRange::One(vec![2].into()));
    later.mvcc.write().put(&[3], &[9; 100], LeaseId(0));
    later.mvcc.compact(later.mvcc.revision()).unwrap();
    assert_eq!([true, false].map(|omits_values| resume(&earlier, &later, omits_values)), [Ok(700), Ok(1400)]);
    let error = resume(&with_values(&mut disk, 1..13), &later, true).unwrap_err();
    assert!(error.problem.contains("no earlier transfer delivered its value"), "{error}");
}

#[test]
fn truncated_corrupt_or_foreign_receipt_is_rejected() {
    let mut receipt = Receipt::default();
    with_values(&mut MemoryFiles::default(), 0..3).mvcc.history_from(0).for_each(|stub| receipt.push(stub));
    let bytes = receipt.encode(7);
    assert!(Receipt::decode(8, bytes.clone().into()).is_none());
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        assert!(
            [flipped, bytes[..at].to_vec()]
                .into_iter()
                .all(|bytes| Receipt::decode(7, bytes.into()).is_none())
        );
    }
}
