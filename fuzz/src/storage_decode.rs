//! The files of a paged store: any bytes are rejected, or decode to something that a member can use.

use crate::draw::Draw;
use crate::snapshot_decode::{assemble, change, take_apart};
use crate::split;
use crate::txn_parse::ready_member;
use bytes::Bytes;
use detcd_engine::memory_member::{meta_of, write_snapshot};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::request::{LeaseId, PutLease, PutRequest, PutValue, Request};
use detcd_engine::snapshot::{Reader, Writer};
use detcd_engine::state::State;
use detcd_engine::storage::{
    FileId, FilesUpdate, NewIndex, Receipt, Received, RunReader, ValueFile, ValueFileWriter, named_files,
};
use std::error::Error;
use std::sync::OnceLock;

const VALUES: u64 = 1;
const RUN: u64 = 2;

/// A checkpoint with one value file and one index run.
#[derive(Clone)]
struct Files {
    manifest: Vec<u8>,
    run: Vec<u8>,
    /// The same entries in a run of version 1.
    old_run: Vec<u8>,
    /// How much of the run is read at once.
    chunk_bytes: usize,
    footer: Vec<u8>,
    data_bytes: u64,
}

/// A manifest, raw or a valid one with changed fields.
pub fn manifest(input: &[u8]) {
    let mut files = valid_files();
    files.manifest = raw_or_changed(input, &files.manifest);
    let named = named_files(&files.manifest);
    if let Ok((state, listed)) = read(&files) {
        assert_eq!(
            named.ok().flatten().map(|named| named.runs),
            Some(listed),
            "the files that are protected"
        );
        use_state(&state);
    }
}

/// An index run of either version, raw or a valid one with changed entries.
pub fn index_run(input: &[u8]) {
    let valid = valid_files();
    for run in [&valid.run, &valid.old_run] {
        let mut files = Files { run: raw_or_changed(input, run), ..valid.clone() };
        let read_versions = |files: &Files| read(files).ok().map(|(state, _)| versions(&state));
        let whole = read_versions(&files);
        files.chunk_bytes = 1 + files.run.len() / 7;
        assert_eq!(read_versions(&files), whole, "chunk boundaries matter");
        let Ok((state, _)) = read(&files) else { continue };
        use_state(&state);
        files.run = write_run(NewIndex::begin(state.view())).0;
        assert_eq!(read_versions(&files), whole, "entries survive encoding");
    }
}

/// The footer of a value file, raw or with arbitrary extents and a valid checksum.
pub fn value_footer(input: &[u8]) {
    /// Magic number, version and file number.
    const HEAD_BYTES: usize = 20;
    let (mut files, (is_raw, body)) = (valid_files(), split(input));
    if is_raw {
        files.footer = body.to_vec();
    } else {
        let mut draw = Draw::new(body);
        let count = draw.below(4);
        files.footer.truncate(HEAD_BYTES);
        files.footer.extend((count as u32).to_le_bytes());
        (0..2 * count).for_each(|_| files.footer.extend(draw.unsigned().to_le_bytes()));
        files.footer.extend(crc32c::crc32c(&files.footer).to_le_bytes());
    }
    let Ok((state, _)) = read(&files) else { return };
    for stub in versions(&state) {
        let end = state.values().locate(&stub).map(|found| found.offset + stub.value_bytes() as u64);
        assert!(end <= Some(files.data_bytes), "{stub:?} lies beyond the values");
    }
}

/// The receipt of a value file, raw or with arbitrary entries and a valid checksum.
pub fn receipt(input: &[u8]) {
    /// Magic number, version and file number.
    const HEAD_BYTES: usize = 20;
    let (files, (is_raw, body)) = (valid_files(), split(input));
    let mut bytes = body.to_vec();
    if !is_raw {
        bytes = [&Receipt::default().encode(VALUES)[..HEAD_BYTES], &files.data_bytes.to_le_bytes(), body]
            .concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    }
    let Some(receipt) = Receipt::decode(VALUES, bytes.clone().into()) else { return };
    assert_eq!(receipt.encode(VALUES), bytes, "a receipt has one encoding");
    let file =
        ValueFile::decode(FileId::new(VALUES), files.data_bytes, files.footer.into()).expect("it is valid");
    let (mut received, fits) = (Received::default(), receipt.data_bytes() == files.data_bytes);
    assert_eq!(receipt.add_to(&mut received, &file), fits, "a receipt must have its file's length");
    assert!(received.resume_revision() >= 0);
}

fn raw_or_changed(input: &[u8], valid: &[u8]) -> Vec<u8> {
    let (is_raw, body) = split(input);
    if is_raw {
        return body.to_vec();
    }
    let (mut draw, mut sections) = (Draw::new(body), take_apart(valid));
    (0..=draw.below(3)).for_each(|_| change(&mut sections, &mut draw));
    assemble(&valid[..8], &sections)
}

fn write_run(mut index: NewIndex) -> (Vec<u8>, FilesUpdate) {
    let sections = std::iter::from_fn(|| index.next_chunk()).flatten().collect();
    let (end, update) = index.finish(FileId::new(RUN)).expect("memory is intact");
    ([sections, end].concat(), update)
}

/// The state, and the runs that its manifest lists.
fn read(files: &Files) -> Result<(State, Vec<u64>), Box<dyn Error>> {
    let mut reader = Reader::paged(true);
    reader.push(&files.manifest)?;
    let listed = reader.files().ok_or("not a manifest")?.runs.clone();
    let values = ValueFile::decode(FileId::new(VALUES), files.data_bytes, files.footer.clone().into())?;
    let mut run = RunReader::new(FileId::new(RUN));
    files.run.chunks(files.chunk_bytes).try_for_each(|chunk| run.push(chunk))?;
    let run = run.finish(&mut reader)?;
    Ok((reader.finish_paged(vec![values], vec![run])?.1, listed))
}

fn versions(state: &State) -> Vec<RecordRef> {
    state.store().current().versions_from(&[]).collect()
}

fn use_state(state: &State) {
    assert_eq!(state.store().hash(), state.store().hash_from_scratch(), "the store's hash");
    for version in versions(state) {
        state.values().locate(&version);
    }
}

fn valid_files() -> Files {
    static VALID: OnceLock<Files> = OnceLock::new();
    let valid = VALID.get_or_init(|| {
        let mut member = ready_member();
        for (key, length) in [("long", 100), ("longer", 300), ("long", 50)] {
            let (value, lease) = (PutValue::Set(vec![7; length].into()), PutLease::Set(LeaseId(0)));
            let put = PutRequest { key: Bytes::from(key), value, lease, prev_kv: false };
            member.ask_and_wait(0, Request::Put(put)).expect("a valid put");
        }
        let files = checkpoint(member.engine(0).expect("it runs").state());
        read(&files).expect("written just now");
        files
    });
    valid.clone()
}

fn checkpoint(resident: &State) -> Files {
    let mut reader = Reader::paged(false);
    reader.push(&write_snapshot(meta_of(resident), resident.view())).expect("written just now");
    let mut values = ValueFileWriter::new(FileId::new(VALUES));
    reader.take_values().0.iter().for_each(|stub| values.push(stub));
    let data_bytes = values.data_bytes();
    let (footer, file) = values.finish();
    let (meta, mut state) = reader.finish_paged(vec![file], Vec::new()).expect("written just now");
    let (old_run, _) = write_run(NewIndex::begin_format_2(state.view()));
    let (run, update) = write_run(NewIndex::begin(state.view()));
    state.update_files(update);
    let mut writer = Writer::manifest(meta, state.view());
    let manifest = std::iter::from_fn(|| writer.next_piece()).flatten().collect();
    Files { manifest, run, old_run, chunk_bytes: usize::MAX, footer, data_bytes }
}
