//! A paged state with its files in memory must behave exactly like a resident one.

use super::*;
use crate::command::{Caller, Command, Proposal};
use crate::effects::{Read, ReadQuery};
use crate::etcd_file::{Export, FileHash, HashKv};
use crate::ids::{CommandId, LeaseId, MemberId, RequestId};
use crate::key_range::KeyRange;
use crate::memory_member::{first_state, write_snapshot};
use crate::mvcc::RecordRef;
use crate::random::Random;
use crate::request::*;
use crate::snapshot::{Reader, Writer, meta_of};
use crate::state::{Outcome, State};
use bytes::Bytes;
use std::collections::BTreeMap;

const FILE_BYTES: u64 = 1000;

#[derive(Default)]
struct Disk {
    files: BTreeMap<u64, Vec<u8>>,
    next_number: u64,
}

impl Disk {
    fn allocate(&mut self) -> FileId {
        self.next_number += 1;
        FileId::new(self.next_number)
    }

    fn load<'a>(&self, values: &Values, records: impl IntoIterator<Item = &'a mut RecordRef>) {
        for stub in records.into_iter().filter(|record| !record.is_loaded()) {
            *stub = values.buffered(stub).cloned().unwrap_or_else(|| {
                let Location { file, offset } = values.locate(stub).expect("a file holds the value");
                stub.with_value(&self.files[&file][offset as usize..][..stub.value_bytes()]).expect("intact")
            });
        }
    }

    fn provide(&self, mut missing: Missing) -> Provided {
        let values = missing.values().clone();
        self.load(&values, missing.pending());
        missing.finish()
    }

    fn write_values(&mut self, records: &[RecordRef], mut bytes: Vec<u8>) -> Vec<ValueFile> {
        if bytes.is_empty() {
            return Vec::new();
        }
        let id = self.allocate();
        let mut writer = ValueFileWriter::new(id.clone());
        records.iter().filter(|record| !record.is_loaded()).for_each(|stub| writer.push(stub));
        let (footer, file) = writer.finish();
        bytes.extend(footer);
        self.files.insert(id.number(), bytes);
        vec![file]
    }

    fn write_index(&mut self, state: &mut State) {
        let (mut index, id) = (NewIndex::begin(state.view()), self.allocate());
        let mut bytes: Vec<u8> = std::iter::from_fn(|| index.next_chunk()).flatten().collect();
        let (last, update) = index.finish(id.clone()).unwrap();
        bytes.extend(last);
        self.files.insert(id.number(), bytes);
        state.update_files(update);
    }

    fn import(&mut self, resident: &State) -> State {
        let mut reader = Reader::paged(false);
        reader.push(&write_snapshot(meta_of(resident), resident.view())).unwrap();
        let (stubs, bytes) = reader.take_values();
        let (_, mut state) = reader.finish_paged(self.write_values(&stubs, bytes), Vec::new()).unwrap();
        self.write_index(&mut state);
        state
    }

    fn flush(&mut self, state: &mut State) {
        state.seal_buffer(0);
        let Some(mut flush) = Flush::begin(&state.view()) else { return };
        let (mut records, mut bytes) = (Vec::new(), Vec::new());
        while let Some(chunk) = flush.next_chunk().unwrap() {
            records.extend(chunk.records);
            bytes.extend(chunk.values);
        }
        let (mut writer, id) = (RunWriter::default(), self.allocate());
        let first = writer.push(&records);
        let (last, run) = writer.finish(id.clone());
        self.files.insert(id.number(), [first, last].concat());
        state.update_files(flush.finish(self.write_values(&records, bytes), run));
    }

    fn clean_up(&mut self, state: &mut State) {
        let mut cleanup = Cleanup::begin(state.view(), FILE_BYTES);
        let rewrites =
            cleanup.as_mut().and_then(|cleanup| std::iter::repeat_with(|| cleanup.step()).flatten().next());
        for rewrite in rewrites.unwrap_or_default() {
            let mut loaded = rewrite.stubs.clone();
            self.load(&rewrite.values, &mut loaded);
            let files = self
                .write_values(&rewrite.stubs, loaded.iter().flat_map(RecordRef::value).copied().collect());
            state.update_files(rewrite.finish(files));
        }
        if NewIndex::is_due(&state.view(), FILE_BYTES) {
            self.write_index(state);
        }
    }

    /// Writes a manifest, deletes all files that it does not name, and reads the state back.
    fn restart(&mut self, state: &State) -> State {
        let mut writer = Writer::manifest(meta_of(state), state.view());
        let manifest: Vec<u8> = std::iter::from_fn(|| writer.next_piece()).flatten().collect();
        let list = named_files(&manifest).unwrap().unwrap();
        self.files.retain(|number, _| {
            list.runs.contains(number) || list.values.iter().any(|file| file.0 == *number)
        });
        let mut reader = Reader::paged(true);
        reader.push(&manifest).unwrap();
        let runs = list.runs.iter().map(|number| {
            let mut run = RunReader::new(FileId::new(*number));
            reader.add_entries(run.push(&self.files[number]).unwrap());
            run.finish().unwrap()
        });
        let runs = runs.collect();
        let values = list.values.iter().map(|(number, data_bytes)| {
            let footer = Bytes::copy_from_slice(&self.files[number][*data_bytes as usize..]);
            ValueFile::decode(FileId::new(*number), *data_bytes, footer).unwrap()
        });
        reader.finish_paged(values.collect(), runs).unwrap().1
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

    /// The snapshot, the backup, HashKV and Hash.
    fn exports(&self, state: &State) -> (Vec<u8>, Vec<u8>, u32, Option<u32>) {
        let (mut writer, mut snapshot) = (Writer::new(meta_of(state), state.view()), Vec::new());
        while let Some(piece) = {
            self.load(state.values(), writer.upcoming());
            writer.next_piece()
        } {
            snapshot.extend(piece);
        }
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

/// Of few distinct lengths and contents, so that compares often tie.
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
fn a_paged_state_behaves_like_a_resident_one() {
    for seed in 0..150 {
        let outcome = std::panic::catch_unwind(|| compare_states(seed));
        assert!(outcome.is_ok(), "seed {seed} failed; replay: cargo test -p detcd-engine a_paged_state");
    }
}

fn compare_states(seed: u64) {
    let (mut random, mut disk, mut resident) = (Random::new(seed), Disk::default(), first_state(1).1);
    let mut paged = disk.import(&resident);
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
            0..8 => disk.flush(&mut paged),
            8..12 => {
                disk.flush(&mut paged);
                disk.clean_up(&mut paged);
                paged = disk.restart(&paged);
            }
            12 => paged = disk.import(&resident),
            13 => drop(paged.seal_buffer(0)),
            _ => {}
        }
    }
    assert!(disk.exports(&paged) == disk.exports(&resident));
    assert_eq!(disk.transfer(&paged).hash(), resident.hash());
}

#[test]
fn disk_use_falls_to_twice_the_kept_data_after_a_compaction() {
    let (mut random, mut disk) = (Random::new(1), Disk::default());
    let mut state = disk.import(&first_state(1).1);
    for number in 0..3000 {
        let (key, value) = (format!("{:03}", random.below(200)).into(), PutValue::Set(vec![7; 200].into()));
        let put = PutRequest { key, value, lease: PutLease::Set(LeaseId(0)), prev_kv: false };
        disk.apply(&mut state, &Command::Put(put)).unwrap();
        if number % 5 == 4 {
            disk.flush(&mut state);
        }
    }
    let used_bytes = |disk: &Disk| disk.files.values().map(Vec::len).sum::<usize>();
    assert!(used_bytes(&disk) > 3000 * 200);
    disk.apply(&mut state, &Command::Compact(3001)).unwrap();
    disk.clean_up(&mut state);
    disk.restart(&state);
    assert!(used_bytes(&disk) < 2 * 200 * 203, "{} bytes", used_bytes(&disk));
}
