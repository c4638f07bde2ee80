use super::*;
use crate::history::{EpochId, History, Relation};
use crate::raft::{EntryKind, HardState, LogEntry, LogRecord, RecoveredLog, SnapshotMeta};
use bytes::Bytes;

const EXPECTED: ExpectedSegment = ExpectedSegment {
    cluster: ClusterId(0xc1),
    member: MemberId(1),
    incarnation: Incarnation(9),
    number: 7,
    previous: None,
};

fn header(tail: LogTail) -> SegmentHeader {
    let ExpectedSegment { cluster, member, incarnation, number, .. } = EXPECTED;
    SegmentHeader { cluster, member, incarnation, number, previous: 5, tail, segment_bytes: 0 }
}

fn hard_state(term: u64, commit: u64) -> HardState {
    HardState { term, vote: MemberId(1), commit }
}

fn entry(index: u64, term: u64) -> LogEntry {
    let data = format!("data of {index}@{term}").into_bytes();
    LogEntry { term, index, kind: EntryKind::Commands, data: data.into() }
}

fn append(state: Option<(u64, u64)>, entries: &[(u64, u64)]) -> LogRecord {
    let hard_state = state.map(|(term, commit)| hard_state(term, commit));
    LogRecord::Append {
        hard_state,
        entries: entries.iter().map(|(index, term)| entry(*index, *term)).collect(),
    }
}

fn installed(index: u64, term: u64, hard_term: u64) -> LogRecord {
    LogRecord::Installed { hard_state: hard_state(hard_term, index), meta: meta(index, term) }
}

fn meta(index: u64, term: u64) -> SnapshotMeta {
    SnapshotMeta { index, term, voters: vec![MemberId(1), MemberId(2)], learners: vec![MemberId(3)] }
}

fn records() -> Vec<LogRecord> {
    vec![
        append(Some((1, 0)), &[]),
        append(None, &[(1, 1), (2, 1)]),
        append(Some((2, 1)), &[(2, 2), (3, 2)]),
        installed(9, 2, 3),
        append(None, &[(10, 3)]),
    ]
}

/// Builds a segment with one record per batch, each durable before the next. Returns its bytes and the record
/// offsets.
fn segment(padding: usize) -> (Vec<u8>, Vec<usize>) {
    let (mut bytes, mut chain) = encode_header(&header(LogTail::default()));
    let mut starts = Vec::new();
    for record in records() {
        starts.push(bytes.len());
        let synced = chain.end_offset();
        encode_batch(&mut chain, &[record], synced, &mut bytes);
        assert_eq!(chain.end_offset(), bytes.len() as u64);
    }
    starts.push(bytes.len());
    bytes.resize(bytes.len() + padding, 0);
    (bytes, starts)
}

fn read(bytes: &[u8], is_last: bool) -> Result<SegmentContents, WalError> {
    let whole = read_segment(Bytes::copy_from_slice(bytes), &EXPECTED, is_last);
    for piece_bytes in [7, 100] {
        let mut reader = SegmentReader::new(EXPECTED, is_last, bytes.len());
        let pushed = bytes.chunks(piece_bytes).try_for_each(|piece| reader.push(piece));
        assert_eq!(pushed.and_then(|()| reader.finish()), whole, "in pieces of {piece_bytes} bytes");
        if let Ok(whole) = &whole {
            assert_eq!(read_incrementally(bytes, is_last, piece_bytes), whole.records);
        }
    }
    whole
}

/// Takes the records after each chunk, as a starting member does.
fn read_incrementally(bytes: &[u8], is_last: bool, piece_bytes: usize) -> Vec<LogRecord> {
    let mut reader = SegmentReader::new(EXPECTED, is_last, bytes.len());
    let mut records = Vec::new();
    for (place, piece) in bytes.chunks(piece_bytes).enumerate() {
        reader.push(piece).expect("the segment is valid");
        let has_header = (place + 1) * piece_bytes >= HEADER_BYTES || piece.len() < piece_bytes;
        assert_eq!(reader.header().is_some(), has_header, "piece {place} of {piece_bytes} bytes");
        records.extend(reader.take_records());
    }
    records.extend(reader.finish().expect("the segment is valid").records);
    records
}

#[test]
fn segment_round_trips() {
    for padding in [0, 1, 15, 16, 4096] {
        let (bytes, starts) = segment(padding);
        for is_last in [true, false] {
            let contents = read(&bytes, is_last).unwrap();
            assert_eq!(contents.records, records());
            assert_eq!(contents.header, header(LogTail::default()));
            assert_eq!((contents.end_offset, contents.torn), (starts[5] as u64, None));
            assert_eq!(contents.synced_bytes, starts[4] as u64, "the last batch may not be durable");
            assert_eq!(contents.doubtful, bytes[starts[4]..starts[5]]);
        }
    }
}

#[test]
fn truncated_tail_keeps_earlier_records() {
    let (bytes, starts) = segment(0);
    for length in starts[0]..bytes.len() {
        for padding in [0, 64] {
            let mut cut = bytes[..length].to_vec();
            // Do not pad with zeros, which could complete a record that ends in zeros.
            cut.resize(length + padding, 0x5a);
            let whole = starts.iter().filter(|start| **start <= length).count() - 1;
            let contents = read(&cut, true).unwrap();
            assert_eq!(contents.records, records()[..whole], "{length} bytes");
            assert_eq!(contents.end_offset, starts[whole] as u64);
        }
    }
    for length in 0..starts[0] {
        assert!(read(&bytes[..length], true).is_err(), "a header of {length} bytes");
    }
}

#[test]
fn every_bit_flip_is_detected() {
    let (bytes, starts) = segment(32);
    let end = starts[5];
    for bit in 0..end * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = read(&flipped, true);
        if bit / 8 >= starts[4] {
            // No later record proves that the last batch was durable, so it counts as torn.
            let contents = found.unwrap();
            assert_eq!(contents.records, records()[..4], "bit {bit}");
            assert!(contents.torn.is_some());
            let corrupt = read(&flipped, false);
            assert!(matches!(corrupt, Err(WalError::Corrupt { .. })), "bit {bit}: {corrupt:?}");
        } else if bit / 8 >= starts[0] {
            let start = starts.iter().rev().find(|start| **start <= bit / 8).unwrap();
            let Err(WalError::Corrupt { offset, .. }) = found else { panic!("bit {bit}: {found:?}") };
            assert_eq!(offset, *start as u64, "bit {bit}");
        } else {
            assert!(found.is_err(), "bit {bit} of the header");
        }
    }
}

#[test]
fn unsynced_batch_with_hole_is_torn() {
    // Of three records in one unacknowledged batch, the disk wrote the third but not the second.
    let (mut bytes, mut chain) = encode_header(&header(LogTail::default()));
    let mut starts = Vec::new();
    let synced = chain.end_offset();
    for record in &records()[..3] {
        starts.push(bytes.len());
        encode_batch(&mut chain, std::slice::from_ref(record), synced, &mut bytes);
    }
    bytes[starts[1]..starts[2]].fill(0);
    let contents = read(&bytes, true).unwrap();
    assert_eq!(contents.records, records()[..1]);
    assert!(contents.torn.is_some());
}

/// After a closing record, corruption of the last batch is detected. Only the closing record can be torn.
#[test]
fn closing_record_proves_last_batch_durable() {
    let (mut bytes, starts) = segment(0);
    let before = read(&bytes, true).unwrap();
    assert!(!before.is_closed());
    let (mut chain, end) = (before.chain, starts[5]);
    encode_closing(&mut chain, &mut bytes);
    bytes.resize(bytes.len() + 32, 0);
    let closed = read(&bytes, true).unwrap();
    assert!(closed.is_closed());
    assert_eq!((closed.records[..5].to_vec(), closed.records.len()), (records(), 6));
    assert_eq!((closed.synced_bytes, closed.end_offset), (end as u64, end as u64 + CLOSING_BYTES));
    for bit in starts[4] * 8..end * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = read(&flipped, true);
        assert!(matches!(found, Err(WalError::Corrupt { .. })), "bit {bit}: {found:?}");
    }
    for bit in end * 8..chain.end_offset() as usize * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let found = read(&flipped, true).unwrap();
        assert_eq!((found.records, found.torn.is_some()), (records(), true), "bit {bit}");
    }
}

#[test]
fn segment_shorter_than_declared_is_rejected() {
    let (header_bytes, _) =
        encode_header(&SegmentHeader { segment_bytes: 300, ..header(LogTail::default()) });
    for (length, is_cut) in [(HEADER_BYTES, true), (299, true), (300, false), (400, false)] {
        let mut bytes = header_bytes.clone();
        bytes.resize(length, 0);
        let found = read(&bytes, true);
        let short = WalError::Short { expected: 300, found: length as u64 };
        assert_eq!(found.as_ref().err(), is_cut.then_some(&short), "{length} bytes");
        assert!(is_cut || found.unwrap().is_closed(), "an empty segment is closed");
    }
}

/// A client's value may be full of bytes that look like headers of long records. A real record after them is
/// still found.
#[test]
fn record_is_found_after_fake_record_headers() {
    let (mut bytes, mut chain) = encode_header(&header(LogTail::default()));
    let start = bytes.len();
    let long = 1_000_000_u32;
    let like_records = [&b"dRec"[..], &long.to_le_bytes()].concat().repeat(1 << 18);
    let data = LogEntry { term: 1, index: 1, kind: EntryKind::Commands, data: like_records.into() };
    let synced = chain.end_offset();
    encode_batch(
        &mut chain,
        &[LogRecord::Append { hard_state: None, entries: vec![data] }],
        synced,
        &mut bytes,
    );
    let end = bytes.len();
    bytes[start + 20] ^= 1;
    assert!(read(&bytes, true).unwrap().torn.is_some(), "no later record proves it durable");
    let synced = chain.end_offset();
    encode_batch(&mut chain, &[append(None, &[(2, 1)])], synced, &mut bytes);
    let Err(WalError::Corrupt { offset, proof, .. }) = read(&bytes, true) else {
        panic!("the corruption was not detected")
    };
    assert_eq!(offset, start as u64);
    assert_eq!(proof, format!("the record at offset {end} shows that {end} bytes had been synced"));
}

#[test]
fn errors_name_expected_and_found() {
    let (bytes, starts) = segment(0);
    let with = |change: fn(&mut ExpectedSegment)| {
        let mut expected = EXPECTED;
        change(&mut expected);
        read_segment(Bytes::copy_from_slice(&bytes), &expected, true).unwrap_err().to_string()
    };
    assert_eq!(with(|e| e.cluster = ClusterId(2)), "cluster 2 expected, c1 found");
    assert_eq!(with(|e| e.member = MemberId(2)), "member 2 expected, 1 found");
    assert_eq!(with(|e| e.incarnation = Incarnation(2)), "incarnation 2 expected, 9 found");
    assert_eq!(with(|e| e.number = 8), "segment number 8 expected, 7 found");
    let wanted = "previous segment checksum 0x00000006 expected, 0x00000005 found";
    assert_eq!(with(|e| e.previous = Some(6)), wanted);
    let mut newer = bytes.clone();
    newer[8] = 3;
    let text = read(&newer, true).unwrap_err().to_string();
    assert_eq!(text, "unsupported WAL format 3: this release reads format 2");
    let mut damaged = bytes.clone();
    damaged[starts[1]] = 0;
    let text = read(&damaged, true).unwrap_err().to_string();
    let (at, proof) = (starts[1], starts[2]);
    assert!(text.starts_with(&format!("corrupt record at offset {at}: marker")), "{text}");
    let wanted = format!("the record at offset {proof} shows that {proof} bytes had been synced");
    assert!(text.ends_with(&wanted), "{text}");
}

#[test]
fn synced_bytes_beyond_record_offset_is_rejected() {
    let (mut bytes, chain) = encode_header(&header(LogTail::default()));
    let start = chain.end_offset();
    // Encode for a later offset to allow a larger `synced_bytes`, then recompute the checksum for the real
    // offset.
    let mut further_on = Chain { end_offset: start + 1, ..chain };
    encode_batch(&mut further_on, &[append(None, &[(1, 1)])], start + 1, &mut bytes);
    let (length, body) = (bytes.len() - start as usize - 16, start as usize + 16);
    let place =
        [&chain.segment.to_le_bytes()[..], &start.to_le_bytes(), &(length as u32).to_le_bytes()].concat();
    let checksum = crc32c::crc32c(&[&place, &chain.checksum.to_le_bytes()[..], &bytes[body..]].concat());
    bytes[body - 4..body].copy_from_slice(&checksum.to_le_bytes());
    let text = read(&bytes, true).unwrap_err().to_string();
    let problem = format!("expected at most {start}, found {} (at byte 8)", start + 1);
    assert_eq!(text, format!("record at offset {start}: record, synced bytes: {problem}"));
}

fn replay(records: &[LogRecord]) -> Result<LogReplay, ReplayError> {
    let mut replay = LogReplay::new();
    records.iter().try_for_each(|record| replay.push(record.clone()))?;
    Ok(replay)
}

fn recovered(state: HardState, entries: &[(u64, u64)]) -> Result<RecoveredLog, ReplayError> {
    let entries = entries.iter().map(|(index, term)| entry(*index, *term)).collect();
    Ok(RecoveredLog { hard_state: state, entries })
}

#[test]
fn replay_reconstructs_log() {
    let found = replay(&records()).unwrap().finish(&meta(9, 2));
    assert_eq!(found, recovered(hard_state(3, 9), &[(10, 3)]));
    let found = replay(&records()[..3]).unwrap().finish(&meta(0, 0));
    assert_eq!(found, recovered(hard_state(2, 1), &[(1, 1), (2, 2), (3, 2)]), "a suffix was overwritten");
    let found = replay(&records()[..3]).unwrap().finish(&meta(2, 2));
    assert_eq!(found, recovered(hard_state(2, 2), &[(3, 2)]), "the snapshot raises the commit");
}

/// A snapshot file exists before the log records its installation, and files may also be copied in from
/// outside.
#[test]
fn replay_vouches_only_for_logged_or_installed_snapshots() {
    let before = replay(&records()[..3]).unwrap();
    let places: Vec<u64> = (0..30).filter(|index| before.vouches_for(*index, 2)).collect();
    assert_eq!(places, [2, 3], "entry 1 is of term 1, and nothing is after 3");
    assert!(before.vouches_for(1, 1));
    let newer = before.clone().finish(&meta(20, 4));
    assert_eq!(newer, Err(ReplayError::NotInstalled { snapshot: 20, last: 3 }));
    let differs = before.finish(&meta(3, 1));
    assert_eq!(differs, Err(ReplayError::SnapshotDiffers { index: 3, log: 2, snapshot: 1 }));
    let installed = replay(&records()).unwrap();
    let places: Vec<u64> = (0..30).filter(|index| installed.vouches_for(*index, 2)).collect();
    assert_eq!(places, [9], "the snapshot at 9 replaced the earlier entries");
    assert!(installed.vouches_for(10, 3));
}

#[test]
fn replay_compares_terms_and_epoch_ids() {
    let [one, other] = [1, 2].map(|seed| EpochId::derive(seed, 2));
    let entries = vec![LogEntry { data: one.to_entry(), ..entry(2, 2) }, entry(3, 2)];
    let mut log = replay(&records()[..2]).unwrap();
    log.push(LogRecord::Append { hard_state: Some(hard_state(2, 1)), entries }).unwrap();
    for (position, id, expected) in [
        ((3, 2), Some(one), Relation::Prefix),
        ((3, 2), None, Relation::Unknown),
        ((3, 2), Some(other), Relation::Fork(3)),
        ((2, 2), Some(other), Relation::Unrelated),
        ((3, 1), None, Relation::Fork(3)),
        ((4, 2), Some(other), Relation::Unknown),
    ] {
        assert_eq!(log.compare(&History::ending_in(position, id)), expected, "{position:?} {id:?}");
    }
    for (record, index) in [(installed(9, 2, 3), 9), (append(None, &[(2, 2)]), 2)] {
        let mut log = log.clone();
        log.push(record).unwrap();
        assert_eq!(log.compare(&History::ending_in((index, 2), Some(other))), Relation::Unknown);
    }
    let entries = vec![LogEntry { data: Bytes::new(), ..entry(4, 3) }];
    log.push(LogRecord::Append { hard_state: Some(hard_state(3, 1)), entries }).unwrap();
    let relations = [Some(other), None].map(|id| log.compare(&History::ending_in((4, 3), id)));
    assert_eq!(relations, [Relation::Fork(4), Relation::Unknown], "an earlier release began the term");
}

#[test]
fn replay_rejects_inconsistent_records() {
    let missing = replay(&records()).unwrap().finish(&meta(8, 2));
    assert_eq!(missing, Err(ReplayError::MissingEntries { snapshot: 8, base: 9 }));
    let differs = replay(&records()[..3]).unwrap().finish(&meta(1, 7));
    assert_eq!(differs, Err(ReplayError::SnapshotDiffers { index: 1, log: 1, snapshot: 7 }));
    let cases = [
        ("a gap", append(None, &[(5, 2)])),
        ("a gap within", append(None, &[(4, 2), (6, 2)])),
        ("a committed entry replaced", append(None, &[(1, 2)])),
        ("the term of the log goes back", append(None, &[(4, 1)])),
        ("the term of the log beyond the hard state's", append(None, &[(4, 3)])),
        ("the hard state's term goes back", append(Some((1, 1)), &[])),
        ("the commit goes back", append(Some((2, 0)), &[])),
        ("the commit beyond the log", append(Some((2, 4)), &[])),
        ("the maximum index", append(Some((2, 1)), &[(u64::MAX, 2)])),
    ];
    for (name, record) in cases {
        let mut records = records()[..3].to_vec();
        records.push(record);
        assert!(replay(&records).is_err(), "{name}");
    }
}

#[test]
fn replay_rejects_second_vote_in_term() {
    let voted = |term, vote| {
        let hard_state = HardState { term, vote: MemberId(vote), commit: 0 };
        LogRecord::Append { hard_state: Some(hard_state), entries: Vec::new() }
    };
    let twice = replay(&[voted(3, 1), voted(3, 2)]).unwrap_err();
    assert_eq!(twice.to_string(), "conflicting votes in term 3: first for 1, then for 2");
    assert!(replay(&[voted(3, 1), voted(3, 0)]).is_err(), "clearing a vote would allow a second one");
    assert!(replay(&[voted(3, 0), voted(3, 2), voted(3, 2), voted(4, 0), voted(4, 1)]).is_ok());
}

/// The next segment's header uses this checksum to identify its predecessor.
#[test]
fn chain_checksum_matches_last_record() {
    let (_, mut chain) = encode_header(&header(LogTail::default()));
    let mut seen = vec![chain.checksum()];
    for record in records() {
        let (synced, mut bytes) = (chain.end_offset(), Vec::new());
        encode_batch(&mut chain, &[record], synced, &mut bytes);
        assert_eq!(bytes[12..16], chain.checksum().to_le_bytes());
        assert!(!seen.contains(&chain.checksum()));
        seen.push(chain.checksum());
    }
}

#[test]
fn segment_must_continue_previous_one() {
    let mut replayed = replay(&records()[..3]).unwrap();
    let tail = replayed.tail();
    assert_eq!(tail, LogTail { hard_state: hard_state(2, 1), last_index: 3, last_term: 2 });
    assert_eq!(replayed.begin_segment(&header(tail)), Ok(()));
    assert!(replayed.begin_segment(&header(LogTail { last_index: 4, ..tail })).is_err());
    // Start a replay at this segment, as if the earlier ones were removed after a snapshot.
    let mut late = LogReplay::new();
    late.begin_segment(&header(tail)).unwrap();
    late.push(append(None, &[(4, 2)])).unwrap();
    assert_eq!(late.finish(&meta(3, 2)), recovered(hard_state(2, 3), &[(4, 2)]));
}

/// A header with a valid checksum is trusted, but arithmetic on its fields must not overflow.
#[test]
fn log_starting_at_max_index_is_rejected() {
    let tail = LogTail { last_index: u64::MAX, ..LogTail::default() };
    for index in [1, u64::MAX] {
        let mut late = LogReplay::new();
        late.begin_segment(&header(tail)).unwrap();
        let pushed = late.push(append(None, &[(index, 1), (index.wrapping_add(1), 1)]));
        assert!(pushed.is_err(), "entry {index}: {late:?}");
    }
}

/// The segment that ended with entry 3 of term 2 was removed. In the next segment, a new leader replaced that
/// entry.
#[test]
fn entries_of_removed_segment_can_be_overwritten() {
    let tail = LogTail { hard_state: hard_state(2, 1), last_index: 3, last_term: 2 };
    let after = |records: &[LogRecord]| {
        let mut late = LogReplay::new();
        late.begin_segment(&header(tail)).unwrap();
        records.iter().try_for_each(|record| late.push(record.clone())).map(|()| late)
    };
    let replaced = append(Some((3, 1)), &[(2, 3), (3, 3), (4, 3)]);
    let found = after(std::slice::from_ref(&replaced)).unwrap();
    assert_eq!(found.clone().finish(&meta(3, 3)), recovered(hard_state(3, 3), &[(4, 3)]));
    assert_eq!(found.clone().finish(&meta(4, 3)), recovered(hard_state(3, 4), &[]));
    let missing = Err(ReplayError::MissingEntries { snapshot: 2, base: 3 });
    assert_eq!(found.finish(&meta(2, 3)), missing, "the snapshot must cover the removed segments");
    let again = [replaced, append(Some((4, 1)), &[(2, 4)]), append(None, &[(3, 4)])];
    assert_eq!(after(&again).unwrap().finish(&meta(3, 4)), recovered(hard_state(4, 3), &[]));
    let committed = after(&[append(None, &[(1, 3)])]).unwrap_err();
    assert_eq!(committed, ReplayError::Overwrites { found: 1, commit: 1 });
}

/// Startup needs memory only for the entries after the snapshot.
#[test]
fn replay_discards_entries_covered_by_snapshot() {
    let mut replay = LogReplay::after(2);
    for record in [append(Some((1, 0)), &[(1, 1), (2, 1), (3, 1)]), append(Some((1, 3)), &[(4, 1)])] {
        replay.push(record).expect("the entries are consecutive");
    }
    assert_eq!(replay.entries, [entry(3, 1), entry(4, 1)]);
    assert!((1..=4).all(|index| replay.vouches_for(index, 1)));
}
